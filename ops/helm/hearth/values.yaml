image:
  repository: hearth
  # Empty: the appVersion of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The servers that hold the cache.
nodes:
  # You can change this at any time. The routers copy the items that move, so no hits are lost if the nodes have enough memory.
  replicas: 3
  # Memory of each node for items, index and history together. The limit of the container is a quarter more, plus 64 MiB.
  memory: 1Gi
  cpu: 500m
  extraArgs: []
  # Time limit for copying the items of a stopping node to the other nodes.
  handOverSeconds: 600
  nodeSelector: {}
  tolerations: []

# The proxy. Clients connect to it like to a single memcached server.
router:
  replicas: 2
  cpu: 500m
  # Memory limit of the container. Incomplete requests and unread replies of clients may use half of it.
  memory: 512Mi
  # How many nodes hold each key. The copies lie in different zones, and each router reads in its own zone first.
  # You can change this at any time without losing hits.
  copies: 1
  # true: each key is on all nodes.
  replicated: false
  # The hash that assigns keys to nodes: rendezvous, or the name of the client library that you used before. Do not change it later.
  hash: rendezvous
  # Servers of the cache that Hearth replaces, such as old-memcached:11211. After a miss on the nodes, the router reads the item there and copies it.
  # Set it to null when the nodes are warm.
  warmFrom: []
  # The hash that assigns keys to those servers. Use the name of the client library that wrote the keys.
  warmFromHash: rendezvous
  extraArgs: []
  service:
    type: ClusterIP
    port: 11211
    annotations: {}
  nodeSelector: {}
  tolerations: []

# The coordinator stores the server list that all routers share.
coordinator:
  # etcd://HOST:PORT,…  Empty: the chart starts an extra router as the coordinator. While it is down, servers cannot be changed.
  etcd: ""
  storage: 100Mi
  storageClass: ""

# Name of a Secret with the key `token`. Changes through the admin ports need this token. Empty: Kubernetes creates one.
adminSecret: ""

# The pods listen on IPv6 and IPv4. false: only on IPv4, for machines whose kernel has no IPv6.
ipv6: true

monitoring:
  # Create a PodMonitor for the Prometheus operator.
  podMonitor: false
  # Time between two scrapes. The recording rules need 30s or less.
  interval: 15s
  # Create the alerts and the recording rules that they need.
  alerts: false
  # Read capacity of the database behind the cache. The alert BackendNearLimit fires at 80 % of it.
  backendReadsPerSecond: 5000
  # Create the dashboards, as ConfigMaps with the label that Grafana's sidecar looks for.
  dashboards: false

networkPolicy:
  # Only routers can connect to the nodes. Clients can connect only to the memcached port of the routers.
  enabled: true
  # List of NetworkPolicyPeers that may read the metrics and the admin pages.
  monitoringFrom: []
