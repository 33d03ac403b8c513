# For the client agent of dc1: the web UI, and the API and DNS at the addresses that tools use by default.
addresses {
  http = "127.0.0.1 127.0.1.8"
  dns  = "127.0.0.1 127.0.1.8"
}

ui_config {
  enabled = true
  # The service graph reads the proxies' metrics from Prometheus. `praetor demo` answers those queries itself.
  metrics_provider = "prometheus"
  metrics_proxy { base_url = "http://127.0.1.7:19090" }
}
