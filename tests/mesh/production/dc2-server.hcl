datacenter = "dc2"

tls {
  defaults {
    cert_file = "dc2-server-consul-0.pem"
    key_file  = "dc2-server-consul-0-key.pem"
  }
}

primary_gateways   = ["127.0.1.2:8443"]
retry_interval_wan = "1s"
