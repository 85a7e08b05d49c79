# Lets the cluster of docker-compose.yml serve other machines, with users and TLS. To use this file,
# write two lines into `.env`, next to docker-compose.yml. The second has this host's IP address:
#
#   COMPOSE_FILE=docker-compose.yml:docker/public.yml
#   LEDGERMQ_HOST=192.0.2.7
#
#   docker compose up                          the first start draws the password of the user admin
#   docker compose run --rm admin user list    runs `ledgermq admin …` as that user
#
# Every client then needs a user, also on this host. The web console asks for one too, and serves
# only HTTPS, at port 9885. More: docs/containers.md.

x-tool: &tool
  volumes: ["secrets:/nodes/secrets:ro"]
  environment:
    LEDGERMQ_CREDENTIALS: /nodes/secrets/credentials.toml

x-server: &server
  volumes: ["secrets:/nodes/secrets:ro"]
  depends_on:
    secrets:
      condition: service_completed_successfully

x-broker-variables: &broker-variables
  LEDGERMQ_CLUSTER_SECRET_FILE: /nodes/secrets/cluster-secret
  LEDGERMQ_ACL_FIRST_PASSWORD_FILE: /nodes/secrets/credentials.toml
  LEDGERMQ_BROKER_TLS_CERT: /nodes/secrets/tls/server.pem
  LEDGERMQ_BROKER_TLS_KEY: /nodes/secrets/tls/server.key

x-one-off: &one-off
  image: ${LEDGERMQ_IMAGE:-ledgermq:console}
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  # Runs before the servers, and exits. Its first run draws the secrets. Each run writes a
  # certificate for these hosts.
  secrets:
    <<: *one-off
    command: >-
      admin secrets /nodes/secrets --mark-file /nodes/mark/drawn
      --adopted /nodes/1/broker.toml,/nodes/2/broker.toml,/nodes/3/broker.toml
      --hosts namesrv,broker-1,broker-2,broker-3,haproxy,${LEDGERMQ_HOST:?set it in .env}
    volumes: [
      "secrets:/nodes/secrets", "mark-secrets:/nodes/mark",
      "node-1:/nodes/1:ro", "node-2:/nodes/2:ro", "node-3:/nodes/3:ro",
    ]

  namesrv:
    <<: *server
    command: namesrv --listen 0.0.0.0:9876 --listener external=0.0.0.0:19876
    environment:
      LEDGERMQ_NAMESRV_CLUSTER_SECRET_FILE: /nodes/secrets/cluster-secret
      LEDGERMQ_NAMESRV_ACL_SECURED: "true"
      LEDGERMQ_NAMESRV_TLS_CERT: /nodes/secrets/tls/server.pem
      LEDGERMQ_NAMESRV_TLS_KEY: /nodes/secrets/tls/server.key
      # The health check is a tool, and needs a user.
      LEDGERMQ_CREDENTIALS: /nodes/secrets/credentials.toml
    ports: ["${LEDGERMQ_HOST}:9876:19876"]

  broker-1:
    <<: *server
    command: broker --config /node.toml
    environment:
      <<: *broker-variables
      LEDGERMQ_LISTENERS_EXTERNAL_ADVERTISE: ${LEDGERMQ_HOST}:10911
    ports: [
      "${LEDGERMQ_HOST}:10911:20911", "${LEDGERMQ_HOST}:10921:20921", "${LEDGERMQ_HOST}:10931:20931",
      "${LEDGERMQ_HOST}:10909:20909", "${LEDGERMQ_HOST}:10919:20919", "${LEDGERMQ_HOST}:10929:20929", # VIP
      "${LEDGERMQ_HOST}:8081:18081", # gRPC
    ]
  broker-2:
    <<: *server
    command: broker --config /node.toml
    environment:
      <<: *broker-variables
      LEDGERMQ_LISTENERS_EXTERNAL_ADVERTISE: ${LEDGERMQ_HOST}:11911
    ports: [
      "${LEDGERMQ_HOST}:11911:20911", "${LEDGERMQ_HOST}:11921:20921", "${LEDGERMQ_HOST}:11931:20931",
      "${LEDGERMQ_HOST}:11909:20909", "${LEDGERMQ_HOST}:11919:20919", "${LEDGERMQ_HOST}:11929:20929", # VIP
      "${LEDGERMQ_HOST}:8082:18081", # gRPC
    ]
  broker-3:
    <<: *server
    command: broker --config /node.toml
    environment:
      <<: *broker-variables
      LEDGERMQ_LISTENERS_EXTERNAL_ADVERTISE: ${LEDGERMQ_HOST}:12911
    ports: [
      "${LEDGERMQ_HOST}:12911:20911", "${LEDGERMQ_HOST}:12921:20921", "${LEDGERMQ_HOST}:12931:20931",
      "${LEDGERMQ_HOST}:12909:20909", "${LEDGERMQ_HOST}:12919:20919", "${LEDGERMQ_HOST}:12929:20929", # VIP
      "${LEDGERMQ_HOST}:8083:18081", # gRPC
    ]

  # The console signs as the user who has signed in, so its settings name no secret but the TLS key.
  console:
    <<: *server
    command: >-
      console --node-config --listen 0.0.0.0:9885 --namesrv namesrv:9876
      --tls-ca /nodes/secrets/tls/ca.pem
    environment:
      LEDGERMQ_BROKER_TLS_CERT: /nodes/secrets/tls/server.pem
      LEDGERMQ_BROKER_TLS_KEY: /nodes/secrets/tls/server.key
      LEDGERMQ_BROKER_TLS_MODE: required
      # The certificate is part of a node's settings, which need these keys. The console uses none.
      LEDGERMQ_NAME: console
      LEDGERMQ_CLUSTER: unused
      LEDGERMQ_SEEDS: localhost
      LEDGERMQ_DATA_DIR: /unused/data
      LEDGERMQ_BIRTH_MARK_FILE: /unused/born
    ports: ["${LEDGERMQ_HOST}:9885:9885"]

  drill: *tool
  apply: *tool

  stable-address:
    <<: *tool
    command: admin --namesrv namesrv:9876 stable-address set haproxy --listener external=${LEDGERMQ_HOST}
  haproxy-config: *tool
  haproxy:
    ports: [
      "${LEDGERMQ_HOST}:13911:13911", "${LEDGERMQ_HOST}:13921:13921", "${LEDGERMQ_HOST}:13931:13931",
      "${LEDGERMQ_HOST}:13909:13909", "${LEDGERMQ_HOST}:13919:13919", "${LEDGERMQ_HOST}:13929:13929", # VIP
    ]

  # Only for `docker compose run`.
  admin:
    <<: [*one-off, *tool]
    profiles: [admin]
    entrypoint: [ledgermq, admin, --namesrv, "namesrv:9876"]

volumes:
  secrets:
  mark-secrets:
