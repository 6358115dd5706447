# Admin addresses of separate cache-nodes, such as ["10.0.0.1:9111", "10.0.0.2:9111"].
# Do not list members, whose own address has their server's metrics, or stock memcached, for which the routers report.
- targets: []
  labels: { cluster: main, namespace: cache }
