# The details of books, in dc2. It has an upstream to reviews, which an intention denies.
service {
  name    = "details"
  id      = "details"
  address = "127.0.2.11"
  port    = 19080
  meta { version = "v1" }
  check { name = "Application" http = "http://127.0.2.11:19080/health" interval = "1s" }

  connect {
    sidecar_service {
      port = 21000
      check { name = "Sidecar listening" tcp = "127.0.2.11:21000" interval = "1s" }
      proxy {
        local_service_address = "127.0.2.11"
        upstreams {
          destination_name   = "reviews"
          datacenter         = "dc1"
          local_bind_address = "127.0.2.11"
          local_bind_port    = 19082
        }
      }
    }
  }
}
