# A mesh gateway of dc1. Run it with `praetor connect proxy -proxy-id dc1-g2`.
service {
  kind    = "mesh-gateway"
  name    = "mesh-gateway"
  id      = "dc1-g2"
  address = "127.0.1.10"
  port    = 8443

  # The address to which other datacenters connect.
  tagged_addresses {
    wan { address = "127.0.1.10" port = 8443 }
  }

  # Carry the servers' traffic too.
  meta { consul-wan-federation = "1" }

  check { name = "Gateway listening" tcp = "127.0.1.10:8443" interval = "1s" }
}
