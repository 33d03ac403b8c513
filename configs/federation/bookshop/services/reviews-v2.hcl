# Version 2 of reviews, in dc1. It calls ratings.
service {
  name    = "reviews"
  id      = "reviews-v2"
  address = "127.0.1.14"
  port    = 19080
  meta { version = "v2" }
  check { name = "Application" http = "http://127.0.1.14:19080/health" interval = "1s" }

  connect {
    sidecar_service {
      port = 21000
      check { name = "Sidecar listening" tcp = "127.0.1.14:21000" interval = "1s" }
      proxy {
        local_service_address = "127.0.1.14"
        upstreams {
          destination_name   = "ratings"
          local_bind_address = "127.0.1.14"
          local_bind_port    = 19083
        }
      }
    }
  }
}
