# The stack of both machines, which have the same bridge network. `app` is the script beside this file.
version: "3.8"
x-common: &common
  image: shop
  restart: always
  stop_signal: SIGKILL
  volumes: ["/srv/log:/log"]
services:
  web:
    <<: *common
    command: app serve web 80
    ports: ["8080:80"]
  # It declares no port.
  api:
    <<: *common
    command: app serve api 8000
    healthcheck: { test: ["CMD", "test", "!", "-e", "/log/sick"], interval: 3s, retries: 1 }
  db:
    <<: *common
    command: app serve db 5000
    ports: ["6000:5000"]
  worker:
    <<: *common
    command: app work ${PEER}
  # It has the user of the machine's own proxies.
  intruder:
    <<: *common
    command: app intrude db:5000 10.80.0.10:7000
    user: "${PROXY_USER}"
    environment: { DATAGRAMS_TO: 10.80.0.10 }
