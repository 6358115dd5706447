# Admin addresses of the members of `hearth serve`, one for each machine, or of separate routers.
# Prometheus sees a change of this file by itself.
- targets: ["127.0.0.1:9311"]
  labels: { cluster: main, namespace: cache }
