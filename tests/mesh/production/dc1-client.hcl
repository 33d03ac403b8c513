datacenter = "dc1"
retry_join = ["127.0.1.1"]

auto_encrypt {
  tls    = true
  ip_san = ["127.0.1.2"]
}
