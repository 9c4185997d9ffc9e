bind_addr = "{{ GetPrivateIP }}"

service { name = "api" port = 8080 connect { sidecar_service {} } }
service { name = "worker" connect { sidecar_service {} } }
