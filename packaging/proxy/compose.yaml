# Three servers, and an application with `ostler proxy` in its network namespace. See docs/manual/proxy.md.
#
#   (umask 077; echo QUORUM_SECRET=$(openssl rand -hex 32) > .env)
#   docker compose up -d && docker compose attach app     # then, in another terminal: docker compose kill zoo1
services:
  zoo1:
    image: ostler
    hostname: zoo1
    volumes: ["zoo1:/data"]
    secrets: &secrets [{source: quorum, uid: "1000", mode: 0400}]
    environment:
      ZOO_MY_ID: 1
      ZOO_CFG_EXTRA: &extra quorum.secretFile=/run/secrets/quorum
      ZOO_SERVERS: &servers server.1=zoo1:2888:3888;2181 server.2=zoo2:2888:3888;2181 server.3=zoo3:2888:3888;2181
  zoo2: {image: ostler, hostname: zoo2, volumes: ["zoo2:/data"], secrets: *secrets, environment: {ZOO_MY_ID: 2, ZOO_CFG_EXTRA: *extra, ZOO_SERVERS: *servers}}
  zoo3: {image: ostler, hostname: zoo3, volumes: ["zoo3:/data"], secrets: *secrets, environment: {ZOO_MY_ID: 3, ZOO_CFG_EXTRA: *extra, ZOO_SERVERS: *servers}}

  proxy:
    image: ostler
    user: "1000"
    command: [proxy, --http, "127.0.0.1:7001", "zoo1,zoo2,zoo3"]
    restart: unless-stopped
    healthcheck:
      test: [CMD, curl, -fs, "http://127.0.0.1:7001/readyz"]
      interval: 2s

  # Replace this service by the application. Its connection string is 127.0.0.1:2181.
  app:
    image: ostler
    network_mode: service:proxy
    depends_on:
      proxy: {condition: service_healthy}
    command: [shell, "127.0.0.1:2181"]
    stdin_open: true
    tty: true

volumes: {zoo1: {}, zoo2: {}, zoo3: {}}
secrets: {quorum: {environment: QUORUM_SECRET}}
