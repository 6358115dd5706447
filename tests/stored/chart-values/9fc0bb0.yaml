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
  # Of each, for items, index and history together. The limit of the container is that and a quarter more.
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
  memory: 512Mi
  # false: each key is on one node. true: each key is on all of them.
  replicated: false
  # Where keys lie: the name of the client library that placed them before, or rendezvous. Not to be changed later.
  hash: rendezvous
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

monitoring:
  # For the Prometheus operator.
  podMonitor: false
  alerts: false
  # ConfigMaps with the label that Grafana's sidecar looks for.
  dashboards: false

networkPolicy:
  # Only routers reach the nodes; clients reach the routers' memcached port alone.
  enabled: true
  # Who may read metrics and the routers' page, as a list of NetworkPolicyPeers.
  monitoringFrom: []
