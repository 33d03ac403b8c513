# Injects a fault, so that the service graph has errors and latency to show.
Kind = "service-router"
Name = "ratings"
Routes = [
  {
    Destination {
      Fault {
        Delay { Fixed = "120ms" }
        Abort { Status = 503, Percent = 5 }
      }
    }
  }
]
