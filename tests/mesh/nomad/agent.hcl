disable_update_check = true
bind_addr            = "127.0.0.1"

advertise {
  http = "127.0.0.1"
  rpc  = "127.0.0.1"
  serf = "127.0.0.1"
}

server {
  enabled          = true
  bootstrap_expect = 1
}

client {
  enabled           = true
  network_interface = "lan"
  cni_path          = "/usr/lib/cni:/opt/cni/bin"
  cpu_total_compute = 4000

  # Nomad must not probe cloud metadata services or container runtimes.
  options = {
    "fingerprint.denylist" = "env_aws,env_azure,env_gce,env_digitalocean,vault"
    "driver.allowlist"     = "raw_exec"
  }
}

plugin "raw_exec" {
  config {
    enabled = true
  }
}

consul {
  address      = "127.0.0.1:8500"
  grpc_address = "127.0.0.1:8502"

  service_identity {
    aud = ["consul.io"]
    ttl = "1h"
  }
  task_identity {
    aud = ["consul.io"]
    ttl = "1h"
  }
}
