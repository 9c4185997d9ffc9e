datacenter  = "east-1"
data_dir    = "/opt/consul"
bind_addr   = "{{ GetAllInterfaces | include \"flags\" \"loopback\" | include \"type\" \"IPv4\" | attr \"address\" }}"
encrypt     = "BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc="
retry_join  = ["provider=aws tag_key=consul tag_value=server", "10.0.0.11:8301"]

advertise_reconnect_timeout = "15m"

tls {
  defaults {
    ca_file         = "/etc/consul.d/consul-agent-ca.pem"
    verify_incoming = false
    verify_outgoing = true
  }
  internal_rpc {
    verify_server_hostname = true
  }
}

auto_encrypt {
  tls = true
}

acl {
  enabled = true
  tokens {
    agent = "5f4e1c2d-0b6a-4d4e-9c55-1f0a3b9d7e21"
  }
}

enable_local_script_checks = true

service {
  name = "web"
  port = 8080
  check {
    script   = "curl -sf http://127.0.0.1:8080/health"
    interval = "10s"
  }
}
