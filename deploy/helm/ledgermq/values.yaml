# The values of the chart. docs/kubernetes.md explains each step.

image:
  # LedgerMQ publishes no image. Build one from the Dockerfile, and push it to your registry.
  repository: ledgermq
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets for a private registry.
  pullSecrets: []

# What the first installation founds. These values can never change.
birth:
  # The cluster's name, as `mqadmin clusterList` shows it.
  cluster: DefaultCluster
  # The first pods, which found the cluster. At first, each holds a replica of every Raft group.
  seeds: 3
  # The first number of Raft groups: broker-a, broker-b, and so on.
  groups: 3
  # The size of a log segment. A node keeps two segments per Raft group free, plus 256 MiB.
  segmentMiB: 64

# The number of nodes, at least birth.seeds. A further node joins by itself. Before you lower the
# number, run `ledgermq admin node remove` for the last pods.
replicas: 3

# Each node's zone. The cluster spreads each Raft group's voters over the zones. $(MACHINE_ZONE) is the
# label topology.kubernetes.io/zone of the pod's machine, and needs Kubernetes 1.35. $(MACHINE_NAME)
# is the machine's name, and $(POD_INDEX) is the pod's number. Default: no zones.
zone: ""

# Further lines for each node's config: see docs/configuration.md. Write the keys of `acl`, `tls`
# and `grpc` with dots, as in `grpc.enabled = false`, because the chart has begun those tables.
settings: |
  retention_ms = "72h"

# Topics, consumer groups, live settings and users, which a Job applies after each installation and
# upgrade. See docs/apply.md.
apply:
  # The text of the file, as from `--set-file apply.file=cluster.toml`. Default: no Job.
  file: ""
  # A Secret whose keys are the variables that the file names in `password_env`.
  passwordsSecret: ""
  # Whether the Job deletes what the file's sections lack. It never deletes unread messages that way.
  prune: false

storage:
  data:
    size: 20Gi
    # Default: the Kubernetes cluster's default class. The disk must honour fdatasync.
    className: ""
  # The mark tells a node with an empty data volume that the node has lost its data. It needs only
  # a few bytes. Raise the size to your disks' minimum: 20Gi on Alibaba Cloud, 10Gi on Tencent
  # Cloud, and 4Gi for Google's Hyperdisk.
  mark:
    size: 1Gi
    className: ""

resources:
  requests: { cpu: 500m, memory: 1Gi }
  # Caches and requests take up to about 500 MiB. The rest serves as page cache for the log. A CPU
  # limit would delay Raft's heartbeats.
  limits: { memory: 2Gi }

# The chart generates each Secret that is not named here. It keeps them over upgrades, and after
# `helm uninstall`. Name all three if a tool renders the chart with `helm template`, which would
# generate new secrets each time.
secrets:
  # Has the key `cluster-secret`: at least 24 random bytes.
  cluster: ""
  # Has the key `password`, for the user `admin`. The checks of an upgrade sign with it.
  admin: ""
  # Has the keys `tls.crt`, `tls.key` and `ca.crt`. docs/kubernetes.md lists the hosts to name.
  tls: ""
  # Optional, and never generated. Has the keys `tls.crt` and `tls.key`, such as those of
  # cert-manager's ACME issuer. Clients that ask for one of its hosts get this certificate.
  externalTls: ""

tls:
  # `permissive` serves TLS and plain text. `required` serves only TLS.
  mode: permissive
  # Further host names and IP addresses for the generated certificate.
  extraHosts: []

# The listener for clients outside Kubernetes.
external:
  enabled: false
  # NodePort or LoadBalancer. Each node gets a Service, and so do the name servers and gRPC.
  type: NodePort
  # The host that clients are told for a node. $(HOST_IP) is the address of the pod's machine, and
  # $(POD_NAME) is the pod's name. Load balancers need a name such as $(POD_NAME).mq.example.com.
  host: $(HOST_IP)
  # The first two digits of all node ports. With 30, the name servers have 30976, and gRPC has
  # 30981. The Raft groups of pod 0 have 30011, 30021, and so on. Those of pod 1 start at 30111.
  nodePortPrefix: 30
  # The number of Raft groups whose ports these Services open. Raise it before `ledgermq admin group add`.
  # Node ports suffice for 8 groups and 9 nodes. Default: birth.groups.
  groups: 0
  # `Local` keeps the clients' addresses, for rights that are limited by `--from`.
  trafficPolicy: Cluster
  # Annotations of these Services. In a value, $(POD_NAME) stands for the name of a node's pod, or
  # else for the name of the StatefulSet with `-namesrv` or `-grpc`.
  annotations: {}

# Stable addresses for Remoting clients inside Kubernetes. With them, RocketMQ's Java client 5 follows
# a new leader in two seconds instead of thirty. See docs/kubernetes.md#stable-addresses.
haproxy:
  enabled: false
  image: haproxy:2.6
  replicas: 2
  # The numbers of Raft groups and of nodes up to which the cluster can grow without new HAProxy pods.
  groups: 8
  nodes: 8
  resources:
    requests: { cpu: 100m, memory: 64Mi }
    limits: { memory: 512Mi }

# The web console, as one pod behind a Service. See docs/console.md.
console:
  enabled: false
  # Further host names under which browsers reach the console, such as that of your Ingress. The
  # Service's names and localhost always work. The generated certificate names all of them.
  hosts: []
  resources:
    requests: { cpu: 50m, memory: 64Mi }
    limits: { memory: 512Mi }

rollout:
  # Whether an upgrade stops while a Raft group lacks a replica. Turn this off only for an upgrade
  # that repairs the missing replica. Helm skips the first check by itself if no node is ready.
  needsAllMembers: true
  # How long `helm upgrade` waits for missing replicas before it fails.
  waitSeconds: 60

# Each is `required` or `preferred`. Two nodes on one machine can fail together, and stop all Raft groups.
spread:
  machines: required
  zones: preferred

namesrv:
  replicas: 3
  # Further lines for each name server's config.
  settings: ""
  resources:
    requests: { cpu: 50m, memory: 64Mi }
    limits: { memory: 256Mi }

# A ServiceMonitor for the Prometheus Operator, whose resource definitions must be installed.
serviceMonitor:
  enabled: false
  interval: 5s
  labels: {}

# Seconds from SIGTERM to SIGKILL. A node hands over, and forwards requests for up to 35 s.
terminationGracePeriodSeconds: 45

# The DNS domain of the Kubernetes cluster. It is part of the seeds, and can never change.
clusterDomain: cluster.local

# Set this if the pods have only IPv6 addresses.
ipv6: false

# Further variables of the nodes, in the form of a container's `env`.
extraEnv: []

# Further `volumes` and `volumeMounts` of the nodes, such as the folder or the CA of an object store.
# See docs/store.md.
extraVolumes: []
extraVolumeMounts: []

# These apply to the nodes and the name servers.
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }

securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: { drop: [ALL] }
