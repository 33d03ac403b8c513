# The shop's API gateway, in dc1. Run it with `praetor connect proxy -proxy-id gateway`.
service {
  kind    = "api-gateway"
  name    = "gateway"
  address = "127.0.1.11"
  check { name = "Gateway listening" tcp = "127.0.1.11:19080" interval = "1s" }
}
