# Settings for every agent. The test adds its name and address, the gossip key and its tokens.
primary_datacenter = "dc1"
retry_interval     = "1s"

acl {
  enabled                  = true
  default_policy           = "deny"
  enable_token_persistence = true
  enable_token_replication = true
}

tls {
  defaults {
    ca_file         = "consul-agent-ca.pem"
    verify_outgoing = true
  }
  internal_rpc {
    verify_server_hostname = true
  }
}

ports {
  http  = -1
  https = 8501
}
