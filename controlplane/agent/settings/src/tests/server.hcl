datacenter       = "east-1"
data_dir         = "/opt/consul"
server           = true
bootstrap_expect = 3
bind_addr        = "127.0.0.1"
client_addr      = "127.0.0.1 {{ GetAllInterfaces | include \"flags\" \"loopback\" | include \"type\" \"IPv4\" | attr \"address\" }}"
encrypt          = "BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc="
retry_join       = ["10.0.0.11", "10.0.0.12", "10.0.0.13"]
license_path     = "/etc/consul.d/license.hclic"

rejoin_after_leave = true
enable_syslog      = true

tls {
  defaults {
    ca_file         = "/etc/consul.d/consul-agent-ca.pem"
    cert_file       = "/etc/consul.d/east-1-server-consul-0.pem"
    key_file        = "/etc/consul.d/east-1-server-consul-0-key.pem"
    verify_incoming = true
    verify_outgoing = true
  }
  internal_rpc {
    verify_server_hostname = true
  }
}

auto_encrypt {
  allow_tls = true
}

acl {
  enabled                  = true
  default_policy           = "deny"
  enable_token_persistence = true
}

performance {
  raft_multiplier = 1
}

ui_config {
  enabled = true
}

connect {
  enabled = true
}

addresses {
  grpc = "127.0.0.1"
}

ports {
  https = 8501
  grpc  = 8502
}
