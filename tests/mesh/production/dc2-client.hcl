datacenter = "dc2"
retry_join = ["127.0.2.1"]

auto_encrypt {
  tls    = true
  ip_san = ["127.0.2.2"]
}
