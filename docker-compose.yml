# A name server, three brokers and the web console, each in its own container:
#
#   docker compose up                 starts the cluster
#   docker compose run --rm drill     hands leaderships over under load, and counts lost messages
#   docker compose run --rm drill --kill-by-hand    also tells you which container to kill
#   docker compose --profile haproxy up             adds stable addresses: see docs/failover.md
#   docker compose --profile apply up               applies docker/apply/cluster.toml: see docs/apply.md
#   docker compose down --volumes     deletes the cluster with all its messages
#
# The web console is at http://127.0.0.1:9885.
#
# Clients on this host use the name server 127.0.0.1:9876. Clients in the compose network use
# namesrv:9876. The listener `external` gives clients on the host broker addresses that they can
# reach. docker/node.toml has the settings, and explains further drills.
#
# gRPC clients on this host use the endpoints 127.0.0.1:8081;127.0.0.1:8082;127.0.0.1:8083. Those in
# the compose network use broker-1:8081, or any other broker.
#
# This cluster has no users, and serves only this host. docker/public.yml has the two lines that
# make it serve other machines, with users and TLS. More: docs/containers.md.
# Only in a clone:
#
# The first start compiles LedgerMQ, which takes 20 minutes on two cores. LEDGERMQ_IMAGE names a
# release's image instead (docs/install.md). Change the default tag, also in docker/public.yml, when
# this file no longer works with an older program.
# End of the part for a clone.

x-ledgermq: &ledgermq
  image: ${LEDGERMQ_IMAGE:-ledgermq:console}
  # No registry has this image.
  pull_policy: never
  # The program writes only to its volumes, and needs no privileges.
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-broker: &broker
  <<: *ledgermq
  command: broker --insecure --config /node.toml
  # In a clone, the dependency also makes a command for one broker build the image.
  depends_on:
    namesrv: { condition: service_started }
  restart: unless-stopped
  # On SIGTERM a broker hands its leaderships over, and forwards requests for up to 35 s.
  stop_grace_period: 45s
  # Caches and requests take up to about 500 MiB. The rest serves as page cache for the log.
  mem_limit: 1g
  healthcheck:
    # A node is healthy once its groups have leaders. The first start needs all three nodes.
    test: ["CMD", "ledgermq", "admin", "health", "127.0.0.1:5557"]
    interval: 2s
    timeout: 3s
    start_period: 30s

services:
  namesrv:
    <<: *ledgermq
    # Only in a clone: this service builds a missing image for all services. Parallel exports of one
    # tag can fail.
    build: .
    # End of the part for a clone.
    # `--insecure`: this cluster has no users, so any client that reaches a port has full access.
    # All `ports` below are therefore bound to this host's loopback address.
    command: namesrv --insecure --listen 0.0.0.0:9876 --listener external=0.0.0.0:19876
    ports: ["127.0.0.1:9876:19876"]
    restart: unless-stopped
    mem_limit: 256m
    healthcheck:
      test: ["CMD", "ledgermq", "admin", "health"]
      interval: 2s
      timeout: 3s
      start_period: 30s

  # Ports from 20911 on are the listener `external` of the three groups. Java clients up to 4.5.0
  # and the dashboard connect two ports below. If this host needs one of those VIP ports, remove its
  # line, and start such clients with -Dcom.rocketmq.sendMessageWithVIPChannel=false (the dashboard:
  # rocketmq.config.isVIPChannel=false).
  #
  # LEDGERMQ_ADOPT takes over a volume that `ledgermq admin birth` has created. New volumes lack
  # that file.
  broker-1:
    <<: *broker
    environment:
      LEDGERMQ_NAME: broker-1
      LEDGERMQ_DATA_DIR: /nodes/1/data
      LEDGERMQ_ADOPT: /nodes/1/broker.toml
      LEDGERMQ_LISTENERS_EXTERNAL_ADVERTISE: 127.0.0.1:10911
    ports: [
      "127.0.0.1:10911:20911", "127.0.0.1:10921:20921", "127.0.0.1:10931:20931",
      "127.0.0.1:10909:20909", "127.0.0.1:10919:20919", "127.0.0.1:10929:20929", # VIP
      "127.0.0.1:8081:18081", # gRPC
    ]
    volumes: ["node-1:/nodes/1", "mark-1:/nodes/mark", "./docker/node.toml:/node.toml:ro,z"]
  broker-2:
    <<: *broker
    environment:
      LEDGERMQ_NAME: broker-2
      LEDGERMQ_DATA_DIR: /nodes/2/data
      LEDGERMQ_ADOPT: /nodes/2/broker.toml
      LEDGERMQ_LISTENERS_EXTERNAL_ADVERTISE: 127.0.0.1:11911
    ports: [
      "127.0.0.1:11911:20911", "127.0.0.1:11921:20921", "127.0.0.1:11931:20931",
      "127.0.0.1:11909:20909", "127.0.0.1:11919:20919", "127.0.0.1:11929:20929", # VIP
      "127.0.0.1:8082:18081", # gRPC
    ]
    volumes: ["node-2:/nodes/2", "mark-2:/nodes/mark", "./docker/node.toml:/node.toml:ro,z"]
  broker-3:
    <<: *broker
    environment:
      LEDGERMQ_NAME: broker-3
      LEDGERMQ_DATA_DIR: /nodes/3/data
      LEDGERMQ_ADOPT: /nodes/3/broker.toml
      LEDGERMQ_LISTENERS_EXTERNAL_ADVERTISE: 127.0.0.1:12911
    ports: [
      "127.0.0.1:12911:20911", "127.0.0.1:12921:20921", "127.0.0.1:12931:20931",
      "127.0.0.1:12909:20909", "127.0.0.1:12919:20919", "127.0.0.1:12929:20929", # VIP
      "127.0.0.1:8083:18081", # gRPC
    ]
    volumes: ["node-3:/nodes/3", "mark-3:/nodes/mark", "./docker/node.toml:/node.toml:ro,z"]

  # The service has no health check: the image has no tool that asks for the console's /healthz.
  console:
    <<: *ledgermq
    # `--insecure` lets the published port reach the console, although the cluster has no users.
    command: console --insecure --listen 0.0.0.0:9885 --namesrv namesrv:9876
    ports: ["127.0.0.1:9885:9885"]
    # A drill keeps its history here while it runs.
    tmpfs: ["/tmp:mode=1777,size=128m"]
    depends_on:
      namesrv: { condition: service_started }
    restart: unless-stopped
    mem_limit: 512m

  # Only for `docker compose run`. The drill is an ordinary client, and cannot kill other
  # containers. It therefore hands leaderships over, and leaves a kill to you.
  drill:
    <<: *ledgermq
    profiles: [drill]
    entrypoint: [ledgermq, drill, failover, --namesrv, "namesrv:9876"]
    working_dir: /nodes/drills
    volumes: ["drills:/nodes/drills"]
    depends_on: &all-brokers
      broker-1: { condition: service_healthy }
      broker-2: { condition: service_healthy }
      broker-3: { condition: service_healthy }

  # The profile `apply` creates what docker/apply/cluster.toml describes, and exits. The folder may
  # also hold the files with the passwords.
  apply:
    <<: *ledgermq
    profiles: [apply]
    command: admin --namesrv namesrv:9876 --yes apply /apply/cluster.toml
    volumes: ["./docker/apply:/apply:ro,z"]
    depends_on: *all-brokers

  # The profile `haproxy` turns the stable addresses on, writes HAProxy's config, and runs HAProxy.
  stable-address:
    <<: *ledgermq
    profiles: [haproxy]
    command: admin --namesrv namesrv:9876 stable-address set haproxy --listener external=127.0.0.1
    depends_on: *all-brokers
  haproxy-config:
    <<: *ledgermq
    profiles: [haproxy]
    command: admin --namesrv namesrv:9876 stable-address haproxy --resolve --output /nodes/haproxy/haproxy.cfg
    volumes: ["haproxy:/nodes/haproxy"]
    depends_on:
      stable-address: { condition: service_completed_successfully }
  haproxy:
    <<: *ledgermq
    image: haproxy:2.6
    pull_policy: if_not_present
    profiles: [haproxy]
    entrypoint: [haproxy, -db, -f, /config/haproxy.cfg]
    # HAProxy would wait for its connections to end, which those of consumers never do.
    stop_grace_period: 2s
    restart: unless-stopped
    ports: [
      "127.0.0.1:13911:13911", "127.0.0.1:13921:13921", "127.0.0.1:13931:13931",
      "127.0.0.1:13909:13909", "127.0.0.1:13919:13919", "127.0.0.1:13929:13929", # VIP
    ]
    volumes: ["haproxy:/config:ro"]
    depends_on:
      haproxy-config: { condition: service_completed_successfully }

volumes:
  node-1:
  node-2:
  node-3:
  mark-1:
  mark-2:
  mark-3:
  drills:
  haproxy:
