# The ratings of books, in dc1.
service {
  name    = "ratings"
  id      = "ratings"
  address = "127.0.1.16"
  port    = 19080
  meta { version = "v1" }
  check { name = "Application" http = "http://127.0.1.16:19080/health" interval = "1s" }

  connect {
    sidecar_service {
      port = 21000
      check { name = "Sidecar listening" tcp = "127.0.1.16:21000" interval = "1s" }
      proxy {
        local_service_address = "127.0.1.16"
      }
    }
  }
}
