variable "python" {
  type = string
}

# A new release replaces the allocation, whose service and task then log in again.
variable "release" {
  type = string
}

job "shop" {
  group "shop" {
    network {
      port "http" {}
    }

    service {
      name = "shop"
      port = "http"
      tags = [var.release]

      check {
        type     = "tcp"
        interval = "2s"
        timeout  = "2s"
      }
    }

    update {
      min_healthy_time = "1s"
    }

    task "server" {
      driver = "raw_exec"
      config {
        command = var.python
        args    = ["-m", "http.server", "${NOMAD_PORT_http}", "--directory", "${NOMAD_TASK_DIR}"]
      }

      consul {}

      template {
        data        = "${var.release} {{ key \"settings/version\" }}"
        destination = "local/index.html"
        change_mode = "noop"
      }
    }
  }
}
