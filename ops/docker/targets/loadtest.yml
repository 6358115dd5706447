# loadtest on the host, reached as Docker names it: hearth run … --prom 0.0.0.0:9151
- targets: ["host.docker.internal:9151"]
  labels: { cluster: main, namespace: cache }
