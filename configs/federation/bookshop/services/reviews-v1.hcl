# Version 1 of reviews, in dc1. It shows no ratings.
service {
  name    = "reviews"
  id      = "reviews-v1"
  address = "127.0.1.13"
  port    = 19080
  meta { version = "v1" }
  check { name = "Application" http = "http://127.0.1.13:19080/health" interval = "1s" }

  connect {
    sidecar_service {
      port = 21000
      check { name = "Sidecar listening" tcp = "127.0.1.13:21000" interval = "1s" }
      proxy {
        local_service_address = "127.0.1.13"
      }
    }
  }
}
