datacenter = "dc1"

tls {
  defaults {
    cert_file = "dc1-server-consul-0.pem"
    key_file  = "dc1-server-consul-0-key.pem"
  }
}

config_entries {
  bootstrap = [{
    Kind        = "proxy-defaults"
    Name        = "global"
    Config      = { Protocol = "http" }
    MeshGateway = { Mode = "local" }
  }]
}
