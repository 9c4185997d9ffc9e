# Three servers and a client agent on one machine:
#
#   echo "WEFT_ENCRYPT=$(docker run --rm weft:0.5 keygen)" > .env
#   docker compose up --detach
#   curl 127.0.0.1:8500/v1/catalog/nodes
#
# With one machine per server, run one of these services on each machine, with `network_mode: host` and the machines'
# addresses in `retry_join`.
x-agent: &agent
  image: weft:0.5
  restart: unless-stopped
  read_only: true
  environment:
    WEFT_LOCAL_CONFIG: |
      encrypt    = "${WEFT_ENCRYPT:?generate a join secret with weft keygen}"
      retry_join = ["server-1", "server-2", "server-3"]
  # Unhealthy while the cluster has no leader.
  healthcheck:
    test: [CMD, weft, catalog, nodes]
    interval: 10s
    timeout: 5s
    start_period: 30s

services:
  server-1:
    <<: *agent
    hostname: server-1
    command: &server [agent, --server, --bootstrap-expect=3, --client=0.0.0.0]
    volumes: ["server-1:/var/lib/weft"]
    ports: ["127.0.0.1:8500:8500"]
  server-2:
    <<: *agent
    hostname: server-2
    command: *server
    volumes: ["server-2:/var/lib/weft"]
  server-3:
    <<: *agent
    hostname: server-3
    command: *server
    volumes: ["server-3:/var/lib/weft"]
  client-1:
    <<: *agent
    hostname: client-1
    command: [agent, --client=0.0.0.0]
    volumes: ["client-1:/var/lib/weft"]

volumes:
  server-1:
  server-2:
  server-3:
  client-1:
