# The shop's page, in dc1. It calls reviews, and details in dc2.
service {
  name    = "frontpage"
  id      = "frontpage"
  address = "127.0.1.12"
  port    = 19080
  meta { version = "v1" }
  check { name = "Application" http = "http://127.0.1.12:19080/health" interval = "1s" }

  connect {
    sidecar_service {
      port = 21000
      check { name = "Sidecar listening" tcp = "127.0.1.12:21000" interval = "1s" }
      proxy {
        local_service_address = "127.0.1.12"
        upstreams {
          destination_name   = "details"
          datacenter         = "dc2"
          local_bind_address = "127.0.1.12"
          local_bind_port    = 19081
        }
        upstreams {
          destination_name   = "reviews"
          local_bind_address = "127.0.1.12"
          local_bind_port    = 19082
        }
      }
    }
  }
}
