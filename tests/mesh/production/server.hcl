server           = true
bootstrap_expect = 1

tls {
  internal_rpc {
    verify_incoming = true
  }
}

auto_encrypt {
  allow_tls = true
}

connect {
  enabled                            = true
  enable_mesh_gateway_wan_federation = true
}
