# The proxies run without Docker, so each names its own task.
job "demo" {
  group "plain" {
    network {
      port "http" {}
    }
    service {
      name = "plain"
      port = "http"
      tags = ["a"]
      meta { m = "1" }
      check {
        type     = "http"
        path     = "/"
        interval = "2s"
        timeout  = "2s"
      }
      check {
        type     = "script"
        task     = "srv"
        command  = "/bin/true"
        interval = "2s"
        timeout  = "2s"
      }
    }
    task "srv" {
      driver = "raw_exec"
      consul {}
      config {
        command = "/usr/bin/python3"
        args    = ["-m", "http.server", "${NOMAD_PORT_http}", "-d", "local"]
      }
      template {
        data        = "key={{ key \"app/x\" }} {{ range service \"plain\" }}svc={{ .Address }}:{{ .Port }}{{ end }} {{ range connect \"api\" }}con={{ .Port }}{{ end }}\n"
        destination = "local/index.html"
        change_mode = "noop"
      }
      resources {
        cpu    = 20
        memory = 64
      }
    }
  }
  group "api" {
    network { mode = "bridge" }
    service {
      name = "api"
      port = "9001"
      check {
        expose   = true
        name     = "exposed"
        type     = "http"
        path     = "/"
        interval = "2s"
        timeout  = "2s"
      }
      connect {
        sidecar_service {}
        sidecar_task {
          driver = "raw_exec"
          config {
            command = "/bin/sh"
            args    = ["-c", "cd ${NOMAD_ALLOC_DIR}/.. && exec envoy -c ${NOMAD_SECRETS_DIR}/envoy_bootstrap.json --concurrency 1 --disable-hot-restart"]
          }
        }
      }
    }
    task "srv" {
      driver = "raw_exec"
      config {
        command = "/usr/bin/python3"
        args    = ["-m", "http.server", "9001", "-b", "127.0.0.1", "-d", "local"]
      }
      template {
        data        = "hello from api\n"
        destination = "local/index.html"
      }
      resources {
        cpu    = 20
        memory = 64
      }
    }
  }
  group "web" {
    network { mode = "bridge" }
    service {
      name = "web"
      port = "9000"
      connect {
        sidecar_service {
          proxy {
            upstreams {
              destination_name = "api"
              local_bind_port  = 5000
            }
            upstreams {
              destination_name = "plain"
              local_bind_port  = 5001
            }
          }
        }
        sidecar_task {
          driver = "raw_exec"
          config {
            command = "/bin/sh"
            args    = ["-c", "cd ${NOMAD_ALLOC_DIR}/.. && exec envoy -c ${NOMAD_SECRETS_DIR}/envoy_bootstrap.json --concurrency 1 --disable-hot-restart"]
          }
        }
      }
    }
    task "cli" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["900"]
      }
    }
  }
  group "ingress" {
    network {
      mode = "bridge"
      port "in" { static = 8080 }
    }
    service {
      name = "ingress"
      port = "in"
      connect {
        gateway {
          ingress {
            listener {
              port     = 8080
              protocol = "tcp"
              service { name = "api" }
            }
          }
        }
        sidecar_task {
          driver = "raw_exec"
          config {
            command = "/bin/sh"
            args    = ["-c", "cd ${NOMAD_ALLOC_DIR}/.. && exec envoy -c ${NOMAD_SECRETS_DIR}/envoy_bootstrap.json --concurrency 1 --disable-hot-restart"]
          }
        }
      }
    }
  }
  group "terminating" {
    network { mode = "bridge" }
    service {
      name = "terminating"
      connect {
        gateway {
          proxy {}
          terminating {
            service { name = "plain" }
          }
        }
        sidecar_task {
          driver = "raw_exec"
          config {
            command = "/bin/sh"
            args    = ["-c", "cd ${NOMAD_ALLOC_DIR}/.. && exec envoy -c ${NOMAD_SECRETS_DIR}/envoy_bootstrap.json --concurrency 1 --disable-hot-restart"]
          }
        }
      }
    }
  }
}
