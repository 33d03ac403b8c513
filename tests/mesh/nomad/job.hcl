variable "python" {
  type = string
}

variable "proxy" {
  type = string
}

job "shop" {
  group "api" {
    network {
      mode = "bridge"
    }

    service {
      name = "api"
      port = "8080"

      connect {
        sidecar_service {}

        sidecar_task {
          driver = "raw_exec"
          config {
            command = var.proxy
            args    = ["-c", "${NOMAD_SECRETS_DIR}/envoy_bootstrap.json", "-l", "info", "--concurrency", "1", "--disable-hot-restart"]

            # The bootstrap file names the agent's socket relative to this directory.
            work_dir = "${NOMAD_ALLOC_DIR}/.."
          }
        }
      }
    }

    task "server" {
      driver = "raw_exec"
      config {
        command = var.python
        args    = ["-m", "http.server", "8080", "--bind", "127.0.0.1", "--directory", "${NOMAD_TASK_DIR}"]
      }

      consul {}

      template {
        data        = "i am {{ key \"name\" }}\n"
        destination = "local/index.html"
      }
    }
  }
}
