# Version 3 of reviews, in dc1. It calls ratings.
service {
  name    = "reviews"
  id      = "reviews-v3"
  address = "127.0.1.15"
  port    = 19080
  meta { version = "v3" }
  check { name = "Application" http = "http://127.0.1.15:19080/health" interval = "1s" }

  connect {
    sidecar_service {
      port = 21000
      check { name = "Sidecar listening" tcp = "127.0.1.15:21000" interval = "1s" }
      proxy {
        local_service_address = "127.0.1.15"
        upstreams {
          destination_name   = "ratings"
          local_bind_address = "127.0.1.15"
          local_bind_port    = 19083
        }
      }
    }
  }
}
