# Three nodes on one machine, without TLS or passwords. See docs/server/DEPLOY.md.
name: stonelog

x-node: &node
  build: { context: .., dockerfile: deploy/Dockerfile }
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  stop_grace_period: 1m
  ulimits: { nofile: 65536 }
  healthcheck:
    test: [CMD, /usr/local/bin/stonelogd, health]
    interval: 10s
    start_period: 1m

x-settings: &settings
  STONELOGD_ID_FROM_HOSTNAME: "true"
  STONELOGD_PEERS: stonelogd-1:10092,stonelogd-2:10092,stonelogd-3:10092
  STONELOGD_LISTENERS: INTERNAL://:9092,EXTERNAL://:29092
  # Only this machine and the containers of this network reach the ports.
  STONELOGD_INSECURE: "true"

services:
  stonelogd-1:
    <<: *node
    hostname: stonelogd-1
    environment:
      <<: *settings
      STONELOGD_ADVERTISED_LISTENERS: INTERNAL://stonelogd-1:9092,EXTERNAL://127.0.0.1:9092
    ports: ["127.0.0.1:9092:29092"]
    volumes: ["data-1:/var/lib/stonelogd"]
  stonelogd-2:
    <<: *node
    hostname: stonelogd-2
    environment:
      <<: *settings
      STONELOGD_ADVERTISED_LISTENERS: INTERNAL://stonelogd-2:9092,EXTERNAL://127.0.0.1:9093
    ports: ["127.0.0.1:9093:29092"]
    volumes: ["data-2:/var/lib/stonelogd"]
  stonelogd-3:
    <<: *node
    hostname: stonelogd-3
    environment:
      <<: *settings
      STONELOGD_ADVERTISED_LISTENERS: INTERNAL://stonelogd-3:9092,EXTERNAL://127.0.0.1:9094
    ports: ["127.0.0.1:9094:29092"]
    volumes: ["data-3:/var/lib/stonelogd"]

volumes: { data-1: {}, data-2: {}, data-3: {} }
