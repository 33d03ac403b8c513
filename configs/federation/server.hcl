# A server for any datacenter that federates through mesh gateways. The settings of each server are in nodes/.
server             = true
primary_datacenter = "dc1"
data_dir           = "data"

# Use the same gossip key in all datacenters. Generate it with `praetor keygen`.
connect {
  enabled = true
  # All traffic between datacenters uses mesh gateways, so server ports need not be exposed.
  enable_mesh_gateway_wan_federation = true
}

# Use one CA for all datacenters (`praetor tls ca create`) and one certificate per server
# (`praetor tls cert create -server -dc dc1 -node s1`). Gateways route by the names in that certificate.
tls {
  defaults {
    ca_file         = "tls/ca.pem"
    cert_file       = "tls/cert.pem"
    key_file        = "tls/key.pem"
    verify_incoming = true
    verify_outgoing = true
  }
  https {
    verify_incoming = false
  }
  internal_rpc {
    verify_server_hostname = true
  }
}
