image:
  repository: hearth
  # The chart's appVersion, unless said otherwise.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The servers that hold the cache.
nodes:
  # Change it at any time: the routers move the keys, and no hit is lost where there is room.
  replicas: 3
  # Memory of each node for items, index and history together. The limit of the container is a quarter more, plus 64 MiB.
  memory: 1Gi
  cpu: 500m
  extraArgs: []
  # How long a node that is taken away may hand its keys to the others.
  handOverSeconds: 600
  nodeSelector: {}
  tolerations: []

# What clients connect to, as if it were one memcached.
router:
  replicas: 2
  cpu: 500m
  # Limit of the container. Clients may hold half of it: half-sent requests, and replies that they have not read.
  memory: 512Mi
  # false: each key is on one node. true: each key is on all of them.
  replicated: false
  # Where keys lie: the name of the client library that placed them before, or rendezvous. Not to be changed later.
  hash: rendezvous
  # Servers of the cache that Hearth replaces, such as old-memcached:11211. What the nodes do not have is read there and copied.
  # Set it to null when the nodes are warm.
  warmFrom: []
  # Where keys lie on those servers: the name of the client library that placed them.
  warmFromHash: rendezvous
  extraArgs: []
  service:
    type: ClusterIP
    port: 11211
    annotations: {}
  nodeSelector: {}
  tolerations: []

# Where the routers agree on the servers.
coordinator:
  # etcd://HOST:PORT,…  Empty: a small router of the chart's own does it. While that one is away, servers cannot be changed.
  etcd: ""
  storage: 100Mi
  storageClass: ""

# Name of a Secret whose key `token` changes through the admin ports need. Empty: Kubernetes makes one.
adminSecret: ""

# The pods listen on IPv6 and IPv4. false: on IPv4 alone, for machines whose kernel has no IPv6.
ipv6: true

monitoring:
  # For the Prometheus operator.
  podMonitor: false
  # Time between two scrapes. The recording rules need 30s or less.
  interval: 15s
  # Alerts and the recording rules that they need.
  alerts: false
  # What the database behind the cache can answer. The alert BackendNearLimit fires at 80 % of it.
  backendReadsPerSecond: 5000
  # ConfigMaps with the label that Grafana's sidecar looks for.
  dashboards: false

networkPolicy:
  # Only routers reach the nodes; clients reach the routers' memcached port alone.
  enabled: true
  # Who may read metrics and the routers' page, as a list of NetworkPolicyPeers.
  monitoringFrom: []
