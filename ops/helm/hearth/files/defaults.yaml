image:
  repository: hearth
  # Empty: the appVersion of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The servers that hold the cache.
nodes:
  # You can change this at any time. The routers migrate the items that move, so no hits are lost if the nodes have enough memory.
  # null leaves the number to an autoscaler.
  replicas: 3
  # Memory of each node for items, index and history together. The limit of the container is a quarter more, plus 64 MiB.
  memory: 1Gi
  cpu: 500m
  extraArgs: []
  # Time limit for migrating the items of a stopping node to the other nodes.
  # null: 250 s for each GiB of memory and 60 s for each GiB of flash, and at least 600 s.
  handOverSeconds: null
  # After a node is lost, the other nodes get its keys after this time.
  absentSeconds: 60
  # Each node saves its items on a volume when it stops, and loads them when it starts. It then hands nothing over.
  # Choose this at the installation. Before you lower `replicas`, remove the nodes with `hearth remove`.
  persist:
    enabled: false
    # Empty: twice the node's memory. Set it if you will change `memory`, because a StatefulSet cannot change its volumes.
    size: ""
    storageClass: ""
  # Items that do not fit into memory go to an SSD.
  flash:
    # Size of the volume, such as 100Gi. The node uses 90 % of it. Empty: no flash.
    size: ""
    # Empty: the machine's own disk, or the default class together with `persist`.
    storageClass: ""
  # TLS between routers and nodes. Name of a Secret with tls.crt, tls.key and ca.crt. The certificate must have the name RELEASE-node.
  tlsSecret: ""
  # The nodes require authentication. Name of a Secret whose key `users` has lines of user:password. The routers use the first line.
  loginSecret: ""
  nodeSelector: {}
  tolerations: []
  # Without a podAntiAffinity of your own, the nodes prefer different machines.
  affinity: {}
  # Empty: the nodes prefer different zones.
  topologySpreadConstraints: []
  priorityClassName: ""
  podLabels: {}
  podAnnotations: {}
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# The proxy. Clients connect to it like to a single memcached server.
router:
  # null leaves the number to an autoscaler.
  replicas: 2
  cpu: 500m
  # Memory limit of the container. Incomplete requests and unread replies of clients may use half of it.
  memory: 512Mi
  # Replication factor: how many nodes hold each key. The replicas are in different zones, and each router reads in its own zone first.
  # You can change this at any time without losing hits.
  copies: 1
  # true: each key is on all nodes.
  replicated: false
  # The hash that assigns keys to nodes: rendezvous, or the name of the client library that you used before. Do not change it later.
  hash: rendezvous
  # Servers of the cache that Hearth replaces, such as old-memcached:11211. After a miss on the nodes, the router reads the item there and migrates it.
  # Set it to null when the nodes are warm.
  warmFrom: []
  # The hash that assigns keys to those servers. Use the name of the client library that wrote the keys.
  warmFromHash: rendezvous
  extraArgs: []
  service:
    type: ClusterIP
    port: 11211
    annotations: {}
    # The port for TLS clients, with `tlsSecret`.
    tlsPort: 11212
    # true: clients connect to the routers of their own zone, if it has one. Empty: true if the pool has replicas.
    preferOwnZone:
    # ClientIP: all connections from one address go to the same router. None: each connection may go to any router.
    sessionAffinity: None
  # TLS for clients. Name of a Secret with tls.crt and tls.key.
  tlsSecret: ""
  # true: the Service and the network policy offer only the TLS port.
  tlsOnly: false
  # Clients must authenticate. Name of a Secret whose key `users` has lines of user:password.
  loginSecret: ""
  nodeSelector: {}
  tolerations: []
  # Without a podAntiAffinity of your own, the routers prefer different machines.
  affinity: {}
  # Empty: the routers prefer different zones.
  topologySpreadConstraints: []
  priorityClassName: ""
  podLabels: {}
  podAnnotations: {}
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# The coordinator stores the server list that all routers share. By default, that is the Kubernetes API.
coordinator:
  # etcd://HOST:PORT,… to use your own etcd.
  etcd: ""
  # true: an extra router with a volume is the coordinator. While it is down, servers cannot be changed.
  pod: false
  # The volume of that router.
  storage: 100Mi
  storageClass: ""

# The security contexts of all pods and containers. Set a field to null to remove it, for example runAsUser on OpenShift.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  seccompProfile: { type: RuntimeDefault }
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }

# Name of a Secret with the key `token`. Changes through the admin ports need this token. Empty: Kubernetes creates one.
adminSecret: ""

# true: the pods listen on IPv4, and on IPv6 if the machine has it. false: only on IPv4.
ipv6: true

monitoring:
  # More labels for the PodMonitor, the alerts and the dashboards. kube-prometheus-stack needs `release: ITS-RELEASE-NAME`.
  labels: {}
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
  # List of NetworkPolicyPeers that may use the cache, besides the pods of the release's namespace.
  # For the namespace shop: [{ namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: shop } } }]
  clientsFrom: null
  # List of NetworkPolicyPeers that may read the metrics and the built-in dashboards.
  # Empty: with monitoring.podMonitor, the Prometheus pods of all namespaces. Otherwise nobody.
  monitoringFrom: []
