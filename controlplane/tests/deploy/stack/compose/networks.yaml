# Overrides compose.yaml with several networks, of which one has no way out.
version: "3.8"
networks:
  front:
  back: { internal: true }
services:
  web: { networks: [front, back] }
  api: { networks: [back, default] }
  db: { networks: [front, default] }
  intruder: { networks: [default] }
  worker: { networks: [default] }
  job: { image: shop, command: sleep 1d, stop_signal: SIGKILL, networks: [back] }
