# Admin addresses of the nodes. Prometheus sees a change of this file by itself.
# Do not list stock memcached: the routers report for it. Without nodes, write `targets: []`.
- targets: ["127.0.0.1:9111", "127.0.0.1:9112", "127.0.0.1:9113"]
  labels: { cluster: main, namespace: cache }
