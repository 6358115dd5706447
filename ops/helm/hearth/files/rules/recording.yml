# Figures that dashboards and alerts share. Each name has a level, a metric and an operation, as Prometheus recommends.
groups:
  - name: cache
    rules:
      - record: instance:memcached_gets:rate1m
        expr: sum by (cluster, instance) (rate(memcached_commands_total{command="get"}[1m]))
      - record: instance:memcached_get_hits:rate1m
        expr: sum by (cluster, instance) (rate(memcached_commands_total{command="get",status="hit"}[1m]))
      # A node that is not asked has no hit rate, rather than NaN.
      - record: instance:memcached_hit_ratio:rate1m
        expr: instance:memcached_get_hits:rate1m / (instance:memcached_gets:rate1m > 0)
      - record: cluster:memcached_gets:rate1m
        expr: sum by (cluster) (instance:memcached_gets:rate1m)
      - record: cluster:memcached_hit_ratio:rate1m
        expr: sum by (cluster) (instance:memcached_get_hits:rate1m) / (cluster:memcached_gets:rate1m > 0)
      - record: cluster:memcached_misses:rate1m
        expr: sum by (cluster) (rate(memcached_commands_total{command="get",status="miss"}[1m]))
      # Routers also know stock memcached, and the pool of each server.
      - record: server:router_gets:rate1m
        expr: sum by (cluster, server) (rate(router_upstream_gets_total[1m])) * on (cluster, server) group_right group by (cluster, pool, server) (router_server_uptime_seconds)
      - record: server:router_get_hits:rate1m
        expr: sum by (cluster, server) (rate(router_upstream_gets_total{result="hit"}[1m])) * on (cluster, server) group_right group by (cluster, pool, server) (router_server_uptime_seconds)
      # With replicas and zones, each router prefers its own zone. A server's fair share then follows the routers' traffic.
      - record: server:router_gets:over_expected
        expr: |
          sum by (cluster, pool, server) (
            sum by (cluster, instance, server) (rate(router_upstream_gets_total[1m]))
              * on (cluster, instance, server) group_right () (router_server_expected_read_ratio >= bool 0)
          ) / (
            sum by (cluster, pool, server) (
              sum by (cluster, instance, pool) (rate(router_pool_gets_total[1m]))
                * on (cluster, instance, pool) group_right router_server_expected_read_ratio
            ) > 1
          )
      # 1 is perfect balance; a server at 1.3 has 30 % more to do than its share. Below one get a second, that is noise.
      - record: pool:router_gets:max_over_mean
        expr: max by (cluster, pool) (server:router_gets:over_expected) or max by (cluster, pool) (server:router_gets:rate1m) / (avg by (cluster, pool) (server:router_gets:rate1m) > 1)
      - record: cluster:memcached_gets:max_over_mean
        expr: max by (cluster) (pool:router_gets:max_over_mean) or (max by (cluster) (instance:memcached_gets:rate1m) / (avg by (cluster) (instance:memcached_gets:rate1m) > 0) unless on (cluster) server:router_gets:rate1m)
      # What the application sees. Servers know nothing of the gets that a router could not send to them, so they
      # count only in clusters without a router.
      - record: cluster:gets:rate1m
        expr: sum by (cluster) (rate(router_gets_total[1m])) or cluster:memcached_gets:rate1m
      - record: cluster:misses:rate1m
        expr: sum by (cluster) (rate(router_gets_total{result="miss"}[1m])) or cluster:memcached_misses:rate1m
      - record: cluster:hit_ratio:rate1m
        expr: 1 - cluster:misses:rate1m / (cluster:gets:rate1m > 0)
  - name: router
    rules:
      - record: cluster:router_requests:rate1m
        expr: sum by (cluster) (rate(router_requests_total[1m]))
      - record: cluster:router_failures:rate1m
        expr: sum by (cluster) (rate(router_failures_total[1m]))
      - record: server:router_upstream_reply_seconds:p99_rate1m
        expr: histogram_quantile(0.99, sum by (cluster, server, le) (rate(router_upstream_reply_seconds_bucket[1m])))
