# A mesh gateway of dc1. Run it with `praetor connect proxy -proxy-id dc1-g1`.
service {
  kind    = "mesh-gateway"
  name    = "mesh-gateway"
  id      = "dc1-g1"
  address = "127.0.1.9"
  port    = 8443

  # The address to which other datacenters connect.
  tagged_addresses {
    wan { address = "127.0.1.9" port = 8443 }
  }

  # Carry the servers' traffic too.
  meta { consul-wan-federation = "1" }

  check { name = "Gateway listening" tcp = "127.0.1.9:8443" interval = "1s" }
}
