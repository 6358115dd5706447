# A load test that runs now and then: hearth run … --prom 127.0.0.1:9151
- targets: ["127.0.0.1:9151"]
  labels: { cluster: main, namespace: cache }
