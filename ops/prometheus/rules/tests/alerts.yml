# promtool test rules alerts.yml: each alert fires when it should, and not before, or not for less.
rule_files:
  - ../alerts.yml
  - ../recording.yml
  - ../site.yml
evaluation_interval: 15s
tests:
  # A node that does not answer, after half a minute.
  - interval: 15s
    input_series:
      - series: 'up{job="cache-node", cluster="main", instance="a:1"}'
        values: '1 1 0x8'
    alert_rule_test:
      - eval_time: 45s
        alertname: CacheNodeDown
        exp_alerts: []
      - eval_time: 2m
        alertname: CacheNodeDown
        exp_alerts:
          - exp_labels: { severity: critical, cluster: main, job: cache-node, instance: "a:1" }
            exp_annotations:
              summary: "Server a:1 is down."
              description: "Its keys are misses until the server is back and warm. In a replicated pool, the other servers answer."
              runbook_url: "ops/runbook/CacheNodeDown.md"

  # A router that does not answer.
  - interval: 15s
    input_series:
      - series: 'up{job="router", cluster="main", instance="r:1"}'
        values: '1 1 0x8'
    alert_rule_test:
      - eval_time: 45s
        alertname: RouterDown
        exp_alerts: []
      - eval_time: 2m
        alertname: RouterDown
        exp_alerts:
          - exp_labels: { severity: critical, cluster: main, job: router, instance: "r:1" }
            exp_annotations:
              summary: "Router r:1 is unreachable."
              description: "Clients that use only this router have no cache. All their reads go to the database."
              runbook_url: "ops/runbook/RouterDown.md"

  # A dead member and a dead separate server each page once. A further server that routers cannot reach pages too.
  - interval: 15s
    input_series:
      - series: 'up{job="router", cluster="main", instance="web2:9311"}'
        values: '1 1 0x20'
      - series: 'router_state_disk_full{job="router", cluster="main", instance="web2:9311"}'
        values: '0 0 stale'
      - series: 'router_server_state{cluster="main", instance="web1:9311", server="web2", state="hard_tko"}'
        values: '0 1x21'
      - series: 'router_server_state{cluster="main", instance="web1:9311", server="web3", state="soft_tko"}'
        values: '0x12 1x9'
      - series: 'up{job="cache-node", cluster="other", instance="a:1"}'
        values: '1 1 0x20'
      - series: 'router_server_state{cluster="other", instance="r:1", server="a", state="hard_tko"}'
        values: '0 1x21'
    alert_rule_test:
      - eval_time: 2m
        alertname: ServerGivenUp
        exp_alerts: []
      - eval_time: 5m
        alertname: ServerGivenUp
        exp_alerts:
          - exp_labels: { severity: critical, cluster: main, server: web2 }
            exp_annotations:
              summary: "Server web2 is down for a router."
              description: "The server refused connections or timed out. The router uses it again when it answers a probe."
              runbook_url: "ops/runbook/ServerGivenUp.md"
          - exp_labels: { severity: critical, cluster: main, server: web3 }
            exp_annotations:
              summary: "Server web3 is down for a router."
              description: "The server refused connections or timed out. The router uses it again when it answers a probe."
              runbook_url: "ops/runbook/ServerGivenUp.md"

  # A dead separate router explains no dead server.
  - interval: 15s
    input_series:
      - series: 'up{job="router", cluster="main", instance="r:2"}'
        values: '1 0x20'
      - series: 'router_server_state{cluster="main", instance="r:1", server="a", state="hard_tko"}'
        values: '0x8 1x12'
    alert_rule_test:
      - eval_time: 4m
        alertname: ServerGivenUp
        exp_alerts:
          - exp_labels: { severity: critical, cluster: main, server: a }
            exp_annotations:
              summary: "Server a is down for a router."
              description: "The server refused connections or timed out. The router uses it again when it answers a probe."
              runbook_url: "ops/runbook/ServerGivenUp.md"

  # A full disk, and servers that are refused memory.
  - interval: 15s
    input_series:
      - series: 'router_state_disk_full{cluster="main", instance="a:1"}'
        values: '0 0 1x10'
      - series: 'cache_node_memory_shortage{cluster="main", instance="a:1", cause="no_space"}'
        values: '0 0 1x10'
      - series: 'cache_node_memory_shortage{cluster="main", instance="a:1", cause="no_memory"}'
        values: '0x12'
      - series: 'cache_node_memory_shortage{cluster="main", instance="b:1", cause="no_memory"}'
        values: '0 0 1x10'
    alert_rule_test:
      - eval_time: 1m
        alertname: DiskFull
        exp_alerts: []
      - eval_time: 2m
        alertname: DiskFull
        exp_alerts:
          - exp_labels: { severity: warning, cluster: main, instance: "a:1" }
            exp_annotations:
              summary: "The disk with the state directory of a:1 is full or read-only."
              description: "Its writes can fail when another machine stops. Do not restart another machine until it has room."
              runbook_url: "ops/runbook/DiskFull.md"
      - eval_time: 1m
        alertname: ServerLacksMemory
        exp_alerts: []
      - eval_time: 2m
        alertname: ServerLacksMemory
        exp_alerts:
          - exp_labels: { severity: warning, cluster: main, instance: "a:1", cause: no_space }
            exp_annotations:
              summary: "a:1 evicts items below its -m, because the file system of its items is full."
              description: "Evicted replicas are not refilled. Do not restart another server until it has room."
              runbook_url: "ops/runbook/ServerLacksMemory.md"
          - exp_labels: { severity: warning, cluster: main, instance: "b:1", cause: no_memory }
            exp_annotations:
              summary: "b:1 evicts items below its -m, because the system refuses it more memory."
              description: "Evicted replicas are not refilled. Do not restart another server until it has room."
              runbook_url: "ops/runbook/ServerLacksMemory.md"

  # 90 % for 80 minutes, then 50 %.
  - interval: 15s
    input_series:
      - series: 'memcached_commands_total{command="get", status="hit", cluster="main", instance="a:1"}'
        values: '0+1350x320 432000+750x80'
      - series: 'memcached_commands_total{command="get", status="miss", cluster="main", instance="a:1"}'
        values: '0+150x320 48000+750x80'
    alert_rule_test:
      - eval_time: 70m
        alertname: HitRateDrop
        exp_alerts: []
      - eval_time: 95m
        alertname: HitRateDrop
        exp_alerts:
          - exp_labels: { severity: warning, cluster: main }
            exp_annotations:
              summary: "Hit rate of main is 50%, more than 5 % below an hour ago."
              description: "Your database gets one more read for every 100 requests and percentage point."
              runbook_url: "ops/runbook/HitRateDrop.md"

  # A server fails after 80 minutes. The other one still hits every get, and the router's clients half of theirs.
  - interval: 15s
    input_series:
      - series: 'memcached_commands_total{command="get", status="hit", cluster="main", instance="a:1"}'
        values: '0+75000x400'
      - series: 'memcached_commands_total{command="get", status="miss", cluster="main", instance="a:1"}'
        values: '0x400'
      - series: 'router_gets_total{result="hit", cluster="main", instance="r:1"}'
        values: '0+150000x319 48000000+75000x80'
      - series: 'router_gets_total{result="miss", cluster="main", instance="r:1"}'
        values: '0x319 0+75000x80'
    promql_expr_test:
      - expr: ALERTS{alertname=~"HitRateDrop|BackendNearLimit"}
        eval_time: 70m
        exp_samples: []
      - expr: count(ALERTS{alertname=~"HitRateDrop|BackendNearLimit", alertstate="firing"})
        eval_time: 95m
        exp_samples:
          - { labels: "{}", value: 2 }

  # The same on a cluster that hardly anybody uses: noise.
  - interval: 15s
    input_series:
      - series: 'memcached_commands_total{command="get", status="hit", cluster="main", instance="a:1"}'
        values: '0+13.5x320 4320+7.5x80'
      - series: 'memcached_commands_total{command="get", status="miss", cluster="main", instance="a:1"}'
        values: '0+1.5x320 480+7.5x80'
    alert_rule_test:
      - eval_time: 95m
        alertname: HitRateDrop
        exp_alerts: []

  # A young node at 30 % beside an old one at 90 %.
  - interval: 15s
    input_series:
      - series: 'memcached_commands_total{command="get", status="hit", cluster="main", instance="a:1"}'
        values: '0+900x40'
      - series: 'memcached_commands_total{command="get", status="miss", cluster="main", instance="a:1"}'
        values: '0+100x40'
      - series: 'memcached_commands_total{command="get", status="hit", cluster="main", instance="b:1"}'
        values: '0+300x40'
      - series: 'memcached_commands_total{command="get", status="miss", cluster="main", instance="b:1"}'
        values: '0+700x40'
      - series: 'memcached_uptime_seconds{cluster="main", instance="a:1"}'
        values: '9000+15x40'
      - series: 'memcached_uptime_seconds{cluster="main", instance="b:1"}'
        values: '0+15x60'
    alert_rule_test:
      - eval_time: 1m
        alertname: NodeCold
        exp_alerts: []
      - eval_time: 5m
        alertname: NodeCold
        exp_alerts:
          - exp_labels: { severity: warning, cluster: main, instance: "b:1" }
            exp_annotations:
              summary: "b:1 was started less than ten minutes ago, and its hit rate is only 30%."
              description: "It is filling. Do not restart another server before this one is warm."
              runbook_url: "ops/runbook/NodeCold.md"

  # An old node with a low hit rate is not cold; it is something else.
  - interval: 15s
    input_series:
      - series: 'memcached_commands_total{command="get", status="hit", cluster="main", instance="a:1"}'
        values: '0+900x40'
      - series: 'memcached_commands_total{command="get", status="miss", cluster="main", instance="a:1"}'
        values: '0+100x40'
      - series: 'memcached_commands_total{command="get", status="hit", cluster="main", instance="b:1"}'
        values: '0+300x40'
      - series: 'memcached_commands_total{command="get", status="miss", cluster="main", instance="b:1"}'
        values: '0+700x40'
      - series: 'memcached_uptime_seconds{cluster="main", instance="a:1"}'
        values: '9000+15x40'
      - series: 'memcached_uptime_seconds{cluster="main", instance="b:1"}'
        values: '9000+15x40'
    alert_rule_test:
      - eval_time: 5m
        alertname: NodeCold
        exp_alerts: []

  # Three quarters of the load on one of two nodes.
  - interval: 15s
    input_series:
      - series: 'memcached_commands_total{command="get", status="hit", cluster="main", instance="a:1"}'
        values: '0+750x120'
      - series: 'memcached_commands_total{command="get", status="hit", cluster="main", instance="b:1"}'
        values: '0+250x120'
    alert_rule_test:
      - eval_time: 8m
        alertname: ShardSkew
        exp_alerts: []
      - eval_time: 20m
        alertname: ShardSkew
        exp_alerts:
          - exp_labels: { severity: warning, cluster: main }
            exp_annotations:
              summary: "The busiest node of main has 1.5 times its share of the load."
              description: "Typical causes are a hot key, unequal weights, or a hash that is uneven."
              runbook_url: "ops/runbook/ShardSkew.md"

  # Two routers know stock memcached: a young server at 30 %, and an old one at 90 % with three times its load.
  - interval: 15s
    input_series:
      - { series: 'router_server_uptime_seconds{cluster="main", instance="r:1", server="a", pool="pages"}', values: '9000+15x60' }
      - { series: 'router_upstream_gets_total{cluster="main", instance="r:1", server="a", result="hit"}', values: '0+2700x60' }
      - { series: 'router_upstream_gets_total{cluster="main", instance="r:1", server="a", result="miss"}', values: '0+300x60' }
      - { series: 'router_server_uptime_seconds{cluster="main", instance="r:2", server="a", pool="pages"}', values: '9000+15x60' }
      - { series: 'router_server_uptime_seconds{cluster="main", instance="r:1", server="b", pool="pages"}', values: '0+15x60' }
      - { series: 'router_upstream_gets_total{cluster="main", instance="r:1", server="b", result="hit"}', values: '0+300x60' }
      - { series: 'router_upstream_gets_total{cluster="main", instance="r:1", server="b", result="miss"}', values: '0+700x60' }
      - { series: 'router_server_uptime_seconds{cluster="main", instance="r:2", server="b", pool="pages"}', values: '0+15x60' }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="NodeCold", instance="b"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples:
          - { labels: '{alertname="ShardSkew"}', value: 1 }

  # The same servers in two pools are not compared, even if Prometheus also reads them directly.
  - interval: 15s
    input_series:
      - { series: 'router_server_uptime_seconds{cluster="main", instance="r:1", server="a", pool="pages"}', values: '9000+15x60' }
      - { series: 'router_upstream_gets_total{cluster="main", instance="r:1", server="a", result="hit"}', values: '0+2700x60' }
      - { series: 'router_upstream_gets_total{cluster="main", instance="r:1", server="a", result="miss"}', values: '0+300x60' }
      - { series: 'router_server_uptime_seconds{cluster="main", instance="r:2", server="a", pool="pages"}', values: '9000+15x60' }
      - { series: 'router_server_uptime_seconds{cluster="main", instance="r:1", server="b", pool="locks"}', values: '0+15x60' }
      - { series: 'router_upstream_gets_total{cluster="main", instance="r:1", server="b", result="hit"}', values: '0+300x60' }
      - { series: 'router_upstream_gets_total{cluster="main", instance="r:1", server="b", result="miss"}', values: '0+700x60' }
      - { series: 'router_server_uptime_seconds{cluster="main", instance="r:2", server="b", pool="locks"}', values: '0+15x60' }
      - { series: 'memcached_commands_total{command="get", status="hit", cluster="main", instance="a:1"}', values: '0+2700x60' }
      - { series: 'memcached_commands_total{command="get", status="hit", cluster="main", instance="b:1"}', values: '0+300x60' }
      - { series: 'memcached_commands_total{command="get", status="miss", cluster="main", instance="b:1"}', values: '0+700x60' }
      - { series: 'memcached_uptime_seconds{cluster="main", instance="b:1"}', values: '0+15x60' }
    promql_expr_test:
      - expr: ALERTS
        eval_time: 5m
        exp_samples: []

  # 3,000 misses per second where 5,000 can be answered.
  - interval: 15s
    input_series:
      - series: 'memcached_commands_total{command="get", status="miss", cluster="main", instance="a:1"}'
        values: '0+45000x20'
      - series: 'cluster:backend_capacity:reads_per_second{cluster="main"}'
        values: '5000x20'
    alert_rule_test:
      - eval_time: 4m
        alertname: BackendNearLimit
        exp_alerts: []

  # 4,500 of them.
  - interval: 15s
    input_series:
      - series: 'memcached_commands_total{command="get", status="miss", cluster="main", instance="a:1"}'
        values: '0+67500x20'
    alert_rule_test:
      - eval_time: 1m
        alertname: BackendNearLimit
        exp_alerts: []
      - eval_time: 4m
        alertname: BackendNearLimit
        exp_alerts:
          - exp_labels: { severity: critical, cluster: main }
            exp_annotations:
              summary: "4.5k misses per second reach the database behind main. This is over 80 % of its limit."
              description: "Above the limit, reads time out and nothing fills the cache. The overload then continues by itself."
              runbook_url: "ops/runbook/BackendNearLimit.md"

  # A node that refuses a value each second.
  - interval: 1m
    input_series:
      - series: 'cache_node_stores_rejected_total{reason="no_memory", cluster="main", instance="a:1"}'
        values: '0+60x20'
    alert_rule_test:
      - eval_time: 3m
        alertname: StoresRefused
        exp_alerts: []
      - eval_time: 10m
        alertname: StoresRefused
        exp_alerts:
          - exp_labels: { severity: warning, cluster: main, instance: "a:1" }
            exp_annotations:
              summary: "a:1 refuses to store values, because it has too little memory."
              description: "It was started with -M (never evict), or its values are large compared with its memory."
              runbook_url: "ops/runbook/StoresRefused.md"

  # A drive that refuses a write each minute.
  - interval: 1m
    input_series:
      - series: 'cache_node_flash_errors_total{operation="write", cluster="main", instance="a:1"}'
        values: '0x5 1+1x20'
    alert_rule_test:
      - eval_time: 5m
        alertname: FlashFails
        exp_alerts: []
      - eval_time: 15m
        alertname: FlashFails
        exp_alerts:
          - exp_labels: { severity: warning, cluster: main, instance: "a:1" }
            exp_annotations:
              summary: "The flash drive of a:1 reports errors."
              description: "It refuses reads or writes, or returns damaged records, so the hit rate falls."
              runbook_url: "ops/runbook/FlashFails.md"

  # 900 of 1,000 connections; a router with 100 is fine.
  - interval: 1m
    input_series:
      - series: 'memcached_current_connections{cluster="main", job="cache-node", instance="a:1"}'
        values: '900x20'
      - series: 'memcached_max_connections{cluster="main", job="cache-node", instance="a:1"}'
        values: '1000x20'
      - series: 'router_client_connections{cluster="main", job="router", instance="r:1"}'
        values: '100x20'
      - series: 'router_client_connections_limit{cluster="main", job="router", instance="r:1"}'
        values: '1000x20'
    alert_rule_test:
      - eval_time: 3m
        alertname: ConnectionsNearLimit
        exp_alerts: []
      - eval_time: 10m
        alertname: ConnectionsNearLimit
        exp_alerts:
          - exp_labels: { severity: warning, cluster: main, job: cache-node, instance: "a:1" }
            exp_annotations:
              summary: "a:1 has 90% of its allowed client connections."
              description: "At the limit, it refuses new clients."
              runbook_url: "ops/runbook/ConnectionsNearLimit.md"

  # One client a minute closed for its memory.
  - interval: 1m
    input_series:
      - series: 'cache_node_connections_over_memory_total{cluster="main", instance="a:1"}'
        values: '0+1x20'
      - series: 'router_client_connections_over_memory_total{cluster="main", instance="r:1"}'
        values: '5x20'
    alert_rule_test:
      - eval_time: 3m
        alertname: ClientsOverMemory
        exp_alerts: []
      - eval_time: 10m
        alertname: ClientsOverMemory
        exp_alerts:
          - exp_labels: { severity: warning, cluster: main, instance: "a:1" }
            exp_annotations:
              summary: "a:1 closes clients, because they use too much memory."
              description: "Clients send incomplete values or do not read their answers, or there are too many clients with large values."
              runbook_url: "ops/runbook/ClientsOverMemory.md"

  # A server given up for its connection.
  - interval: 15s
    input_series:
      - series: 'router_server_state{cluster="main", instance="r:1", server="n1", state="hard_tko"}'
        values: '0 0 1x10'
      - series: 'router_server_state{cluster="main", instance="r:1", server="n1", state="up"}'
        values: '1 1 0x10'
    alert_rule_test:
      - eval_time: 30s
        alertname: ServerGivenUp
        exp_alerts: []
      - eval_time: 2m
        alertname: ServerGivenUp
        exp_alerts:
          - exp_labels: { severity: critical, cluster: main, server: n1 }
            exp_annotations:
              summary: "Server n1 is down for a router."
              description: "The server refused connections or timed out. The router uses it again when it answers a probe."
              runbook_url: "ops/runbook/ServerGivenUp.md"

  # 20 of 1,000 requests per second fail.
  - interval: 15s
    input_series:
      - series: 'router_failures_total{cluster="main", instance="r:1", error="timeout"}'
        values: '0+300x30'
      - series: 'router_requests_total{cluster="main", instance="r:1", op="get"}'
        values: '0+15000x30'
    alert_rule_test:
      - eval_time: 1m
        alertname: RequestsFail
        exp_alerts: []
      - eval_time: 6m
        alertname: RequestsFail
        exp_alerts:
          - exp_labels: { severity: critical, cluster: main }
            exp_annotations:
              summary: "20 requests per second of main fail."
              description: "This is more than 1 % of the requests. Clients see misses for gets and errors for writes."
              runbook_url: "ops/runbook/RequestsFail.md"

  # 5 of 1,000 are too few to be called for.
  - interval: 15s
    input_series:
      - series: 'router_failures_total{cluster="main", instance="r:1", error="timeout"}'
        values: '0+75x30'
      - series: 'router_requests_total{cluster="main", instance="r:1", op="get"}'
        values: '0+15000x30'
    alert_rule_test:
      - eval_time: 6m
        alertname: RequestsFail
        exp_alerts: []

  # Every reply takes between 66 and 131 ms.
  - interval: 30s
    input_series:
      - series: 'router_upstream_reply_seconds_bucket{cluster="main", instance="r:1", server="n1", le="0.065535"}'
        values: '0+0x30'
      - series: 'router_upstream_reply_seconds_bucket{cluster="main", instance="r:1", server="n1", le="0.131071"}'
        values: '0+100x30'
      - series: 'router_upstream_reply_seconds_bucket{cluster="main", instance="r:1", server="n1", le="+Inf"}'
        values: '0+100x30'
    alert_rule_test:
      - eval_time: 3m
        alertname: ServerSlow
        exp_alerts: []
      - eval_time: 10m
        alertname: ServerSlow
        exp_alerts:
          - exp_labels: { severity: warning, cluster: main, server: n1 }
            exp_annotations:
              summary: "1 % of the answers of server n1 take longer than 130.4ms."
              description: "A cache normally answers within a millisecond. Look for swapping, other busy processes or very large values."
              runbook_url: "ops/runbook/ServerSlow.md"

  # Server n1 answers half of its requests. Server n2 answers none, so it is not overloaded.
  - interval: 15s
    input_series:
      - series: 'router_upstream_requests_total{cluster="main", instance="r:1", server="n1"}'
        values: '0+100x20'
      - series: 'router_upstream_queued_total{cluster="main", instance="r:1", server="n1"}'
        values: '0+100x20'
      - series: 'router_upstream_delayed_total{cluster="main", instance="r:1", server="n1"}'
        values: '0+50x20'
      - series: 'router_upstream_replies_total{cluster="main", instance="r:1", server="n1", reply="hit"}'
        values: '0+50x20'
      - series: 'router_upstream_requests_total{cluster="main", instance="r:1", server="n2"}'
        values: '0+100x20'
      - series: 'router_upstream_queued_total{cluster="main", instance="r:1", server="n2"}'
        values: '0+100x20'
      - series: 'router_upstream_delayed_total{cluster="main", instance="r:1", server="n2"}'
        values: '0+100x20'
      - series: 'router_upstream_replies_total{cluster="main", instance="r:1", server="n2", reply="hit"}'
        values: '7x20'
      - series: 'router_client_connections_rejected_total{cluster="main", instance="r:1"}'
        values: '0+1x20'
    alert_rule_test:
      - eval_time: 1m
        alertname: ServerOverloaded
        exp_alerts: []
      - eval_time: 4m
        alertname: ServerOverloaded
        exp_alerts:
          - exp_labels: { severity: critical, cluster: main, server: n1 }
            exp_annotations:
              summary: "Server n1 or its link is overloaded."
              description: "50% of its requests wait too long in the router."
              runbook_url: "ops/runbook/ServerOverloaded.md"
      - eval_time: 1m
        alertname: ClientsRefused
        exp_alerts: []
      - eval_time: 4m
        alertname: ClientsRefused
        exp_alerts:
          - exp_labels: { severity: critical, cluster: main, instance: "r:1" }
            exp_annotations:
              summary: "Router r:1 refuses new clients."
              description: "It has reached its limit of client connections."
              runbook_url: "ops/runbook/ClientsRefused.md"

  # A configuration that was not taken.
  - interval: 15s
    input_series:
      - series: 'router_config_rejected{cluster="main", instance="r:1"}'
        values: '0 0 1x10'
    alert_rule_test:
      - eval_time: 1m
        alertname: RouterConfigRefused
        exp_alerts: []
      - eval_time: 3m
        alertname: RouterConfigRefused
        exp_alerts:
          - exp_labels: { severity: warning, cluster: main, instance: "r:1" }
            exp_annotations:
              summary: "Router r:1 refused its new configuration and still uses the former one."
              description: "The changes in the file have no effect. Without a state directory, the router does not start again until the file is correct."
              runbook_url: "ops/runbook/RouterConfigRefused.md"

  # Certificates that were replaced by something that is none.
  - interval: 15s
    input_series:
      - series: 'router_tls_certificates_bad{cluster="main", instance="r:1"}'
        values: '0 0 1x10'
    alert_rule_test:
      - eval_time: 1m
        alertname: RouterCertificatesRefused
        exp_alerts: []
      - eval_time: 3m
        alertname: RouterCertificatesRefused
        exp_alerts:
          - exp_labels: { severity: critical, cluster: main, instance: "r:1" }
            exp_annotations:
              summary: "Router r:1 cannot use its new certificates and still uses the former ones."
              description: "Connections work until the former certificates expire. After a restart, the router would not start."
              runbook_url: "ops/runbook/RouterCertificatesRefused.md"

  # Certificates that end in fifteen days, in thirteen, and none (a node without TLS).
  - interval: 1m
    input_series:
      - series: 'router_tls_certificate_expiry_timestamp_seconds{cluster="main", instance="r:1", to="clients", file="a.pem"}'
        values: '1296000x30'
      - series: 'router_tls_certificate_expiry_timestamp_seconds{cluster="main", instance="r:2", to="clients", file="a.pem"}'
        values: '9999999999x30'
      - series: 'router_tls_certificate_expiry_timestamp_seconds{cluster="main", instance="r:2", to="servers", file="b.pem"}'
        values: '1123800x30'
      - series: 'cache_node_tls_certificate_expiry_timestamp_seconds{cluster="main", instance="n:1"}'
        values: '99999999999x30'
    alert_rule_test:
      - eval_time: 3m
        alertname: CertificateExpires
        exp_alerts: []
      - eval_time: 10m
        alertname: CertificateExpires
        exp_alerts:
          - exp_labels: { severity: warning, cluster: main, instance: "r:2" }
            exp_annotations:
              summary: "A certificate of r:2 expires in 13d 0h 0m 0s."
              description: "After that, TLS clients and servers that verify the certificate cannot connect."
              runbook_url: "ops/runbook/CertificateExpires.md"

  # A server whose certificate nobody vouches for, probed again and again; clients that fail are their own matter.
  - interval: 15s
    input_series:
      - series: 'router_tls_handshakes_total{cluster="main", instance="r:1", with="servers", result="failed"}'
        values: '0 0 0+30x20'
      - series: 'router_tls_handshakes_total{cluster="main", instance="r:2", with="clients", result="failed"}'
        values: '0 0 0+30x20'
    alert_rule_test:
      - eval_time: 1m
        alertname: TlsHandshakesFail
        exp_alerts: []
      - eval_time: 4m
        alertname: TlsHandshakesFail
        exp_alerts:
          - exp_labels: { severity: critical, cluster: main, instance: "r:1" }
            exp_annotations:
              summary: "Router r:1 cannot complete a TLS handshake with a server."
              description: "Gets of its keys are misses and writes are errors. Common causes: an expired certificate, an unknown CA, or a CA certificate used for the server (CaUsedAsEndEntity)."
              runbook_url: "ops/runbook/TlsHandshakesFail.md"

  # Twelve keys pending for a server.
  - interval: 15s
    input_series:
      - series: 'router_invalidations_pending{cluster="main", instance="r:1", pool="main", server="n2"}'
        values: '0 0 12x20'
    alert_rule_test:
      - eval_time: 1m
        alertname: InvalidationsSpooled
        exp_alerts: []
      - eval_time: 3m
        alertname: InvalidationsSpooled
        exp_alerts:
          - exp_labels: { severity: warning, cluster: main, pool: main, server: n2 }
            exp_annotations:
              summary: "Deletes have been pending for server n2 for a minute: 12 keys now."
              description: "The server missed these deletes. The router does not read these keys there until the deletes are done. It does not read a replica at all."
              runbook_url: "ops/runbook/InvalidationsSpooled.md"

  # One of three copies stays away. A short refill in another pool is no alert.
  - interval: 1m
    input_series:
      - series: 'router_pool_copies{cluster="main", instance="r:1", pool="main"}'
        values: '3x20'
      - series: 'router_pool_full_copies{cluster="main", instance="r:1", pool="main"}'
        values: '3 2x19'
      - series: 'router_pool_copies{cluster="main", instance="r:1", pool="other"}'
        values: '2x20'
      - series: 'router_pool_full_copies{cluster="main", instance="r:1", pool="other"}'
        values: '2 1x3 2x15'
    alert_rule_test:
      - eval_time: 10m
        alertname: CopiesMissing
        exp_alerts: []
      - eval_time: 18m
        alertname: CopiesMissing
        exp_alerts:
          - exp_labels: { severity: warning, cluster: main, pool: main }
            exp_annotations:
              summary: "Pool main has only 2 replicas in sync."
              description: "A server is down, or is still being refilled. Do not restart or remove another one."
              runbook_url: "ops/runbook/CopiesMissing.md"

  # The link to another region breaks after a minute, and the queue is full after four.
  - interval: 15s
    input_series:
      - series: 'router_region_behind_seconds{cluster="main", instance="r:1", pool="there"}'
        values: '0.1x3 0+15x20'
      - series: 'router_region_deletes_lost_total{cluster="main", instance="r:1", pool="there"}'
        values: '0x15 0+100x8'
    alert_rule_test:
      - eval_time: 1m30s
        alertname: RegionBehind
        exp_alerts: []
      - eval_time: 3m
        alertname: RegionBehind
        exp_alerts:
          - exp_labels: { severity: warning, cluster: main, pool: there }
            exp_annotations:
              summary: "The region of pool there is 2m 0s behind."
              description: "It has not confirmed the deletes of this region. Its clients can read stale values."
              runbook_url: "ops/runbook/RegionBehind.md"
      - eval_time: 3m
        alertname: RegionDeletesLost
        exp_alerts: []
      - eval_time: 5m
        alertname: RegionDeletesLost
        exp_alerts:
          - exp_labels: { severity: critical, cluster: main, pool: there }
            exp_annotations:
              summary: "Deletes for the region of pool there were lost."
              description: "Its clients can read stale values until these expire or the region is flushed."
              runbook_url: "ops/runbook/RegionDeletesLost.md"

  # A spool that cannot be written.
  - interval: 15s
    input_series:
      - series: 'router_spool_failed{cluster="main", instance="r:1"}'
        values: '0 0 1x10'
    alert_rule_test:
      - eval_time: 15s
        alertname: SpoolFailed
        exp_alerts: []
      - eval_time: 1m
        alertname: SpoolFailed
        exp_alerts:
          - exp_labels: { severity: critical, cluster: main, instance: "r:1" }
            exp_annotations:
              summary: "Router r:1 cannot write to its --state directory."
              description: "Until it can, deletes that do not reach every server are answered with an error."
              runbook_url: "ops/runbook/SpoolFailed.md"

  # A list without most of the servers, which nobody has confirmed.
  - interval: 15s
    input_series:
      - series: 'router_change_needs_force{cluster="main", instance="r:1"}'
        values: '0 0 1x10'
    alert_rule_test:
      - eval_time: 1m
        alertname: ChangeWaits
        exp_alerts: []
      - eval_time: 2m
        alertname: ChangeWaits
        exp_alerts:
          - exp_labels: { severity: warning, cluster: main, instance: "r:1" }
            exp_annotations:
              summary: "Router r:1 delays a resize that looks like a mistake."
              description: "The resize would remove many servers at once. The former servers stay in use until you confirm it."
              runbook_url: "ops/runbook/ChangeWaits.md"

  # Four stale reads, told at once.
  - interval: 15s
    input_series:
      - series: 'loadtest_stale_reads{cluster="main", instance="l:1", phase="", predicted="false"}'
        values: '0 0 0 4x10'
    alert_rule_test:
      - eval_time: 30s
        alertname: StaleReads
        exp_alerts: []
      - eval_time: 1m
        alertname: StaleReads
        exp_alerts:
          - exp_labels: { severity: critical, cluster: main }
            exp_annotations:
              summary: "The load test read 4 values older than the last acknowledged write."
              description: "A server that had missed a write or a delete was read."
              runbook_url: "ops/runbook/StaleReads.md"

  # One request in a hundred leaves 20 ms late.
  - interval: 5s
    input_series:
      - series: 'loadtest_lag_p99{cluster="main", instance="l:1", phase="", predicted="false"}'
        values: '0.02x40'
    alert_rule_test:
      - eval_time: 2m
        alertname: LoadtestInvalid
        exp_alerts:
          - exp_labels: { severity: warning, cluster: main, instance: "l:1" }
            exp_annotations:
              summary: "The load generator l:1 sends 1 % of its requests more than 20ms late."
              description: "The measured latencies are void. The hit rates still count."
              runbook_url: "ops/runbook/LoadtestInvalid.md"

  # A generator that keeps its schedule.
  - interval: 5s
    input_series:
      - series: 'loadtest_lag_p99{cluster="main", instance="l:1", phase="", predicted="false"}'
        values: '0.002x40'
    alert_rule_test:
      - eval_time: 2m
        alertname: LoadtestInvalid
        exp_alerts: []

  # A node that hears of nobody, and a router that does.
  - interval: 15s
    input_series:
      - series: 'cache_node_gossip_isolated{cluster="main", instance="a:1"}'
        values: '1x20'
      - series: 'router_gossip_isolated{cluster="main", instance="r:1"}'
        values: '0x20'
    alert_rule_test:
      - eval_time: 45s
        alertname: GossipAlone
        exp_alerts: []
      - eval_time: 2m
        alertname: GossipAlone
        exp_alerts:
          - exp_labels: { severity: warning, cluster: main, instance: "a:1" }
            exp_annotations:
              summary: "a:1 finds no other member of its cluster."
              description: "Routers do not find such a server. A router in this state keeps its last list of servers."
              runbook_url: "ops/runbook/GossipAlone.md"

  # Somebody with another key keeps asking; garbage is nobody's mistake here.
  - interval: 15s
    input_series:
      - series: 'cache_node_gossip_refused_total{cluster="main", instance="a:1", reason="other_key"}'
        values: '0+1x60'
      - series: 'cache_node_gossip_refused_total{cluster="main", instance="a:1", reason="garbage"}'
        values: '0+1x60'
    alert_rule_test:
      - eval_time: 4m
        alertname: GossipRefused
        exp_alerts: []
      - eval_time: 12m
        alertname: GossipRefused
        exp_alerts:
          - exp_labels: { severity: warning, cluster: main, instance: "a:1", reason: other_key }
            exp_annotations:
              summary: "a:1 refuses a new member of the cluster: other_key."
              description: "The other process has another key, another cluster name or a wrong clock. The log contains its address."
              runbook_url: "ops/runbook/GossipRefused.md"

  # A rollout takes a moment; a difference that stays is reported.
  - interval: 15s
    input_series:
      - series: 'router_differing_routers{cluster="main", instance="a:1"}'
        values: '0x4 1x20'
    alert_rule_test:
      - eval_time: 2m
        alertname: RoutersUseDifferentServers
        exp_alerts: []
      - eval_time: 5m
        alertname: RoutersUseDifferentServers
        exp_alerts:
          - exp_labels: { severity: warning, cluster: main }
            exp_annotations:
              summary: "Routers of main use different lists of servers."
              description: "Clients may read stale values. Give all routers the same list, or start them with --coordinator."
              runbook_url: "ops/runbook/RoutersUseDifferentServers.md"

  # A restart of the database takes a moment; a log that is not read is reported.
  - interval: 15s
    input_series:
      - series: 'router_database_log_behind_seconds{cluster="main", instance="a:1"}'
        values: '0x4 15+15x20'
    alert_rule_test:
      - eval_time: 1m45s
        alertname: DatabaseLogBehind
        exp_alerts: []
      - eval_time: 3m
        alertname: DatabaseLogBehind
        exp_alerts:
          - exp_labels: { severity: warning, cluster: main, instance: "a:1" }
            exp_annotations:
              summary: "Changes of the database have waited at a:1 for 2m 0s."
              description: "The router has not deleted the keys of changed rows. Clients read stale values, or get misses above max_delay."
              runbook_url: "ops/runbook/DatabaseLogBehind.md"

  # Every router sees the same log.
  - interval: 1m
    input_series:
      - series: 'router_database_log_backlog_bytes{cluster="main", instance="a:1"}'
        values: '500000000x3 4294967296x10'
      - series: 'router_database_log_backlog_bytes{cluster="main", instance="b:1"}'
        values: '500000000x3 4294967296x10'
    alert_rule_test:
      - eval_time: 7m
        alertname: DatabaseLogGrows
        exp_alerts: []
      - eval_time: 10m
        alertname: DatabaseLogGrows
        exp_alerts:
          - exp_labels: { severity: critical, cluster: main }
            exp_annotations:
              summary: "The routers of main have not finished 4GiB of the database's log."
              description: "PostgreSQL keeps this log, which can fill its disk. MySQL and MariaDB remove it after some time, and the routers then miss changes."
              runbook_url: "ops/runbook/DatabaseLogGrows.md"

  # A lost part of the log is reported at once.
  - interval: 1m
    input_series:
      - series: 'router_database_log_gaps_total{cluster="main", instance="a:1"}'
        values: '0x5 1x10'
    alert_rule_test:
      - eval_time: 4m
        alertname: DatabaseLogLost
        exp_alerts: []
      - eval_time: 8m
        alertname: DatabaseLogLost
        exp_alerts:
          - exp_labels: { severity: critical, cluster: main }
            exp_annotations:
              summary: "The routers of main have missed changes of the database."
              description: "The routers delete all keys that match a rule, unless the rules file says otherwise. The database gets more reads."
              runbook_url: "ops/runbook/DatabaseLogLost.md"

  # A migration may leave a rule without its table for a moment.
  - interval: 1m
    input_series:
      - series: 'router_database_rule_warnings{cluster="main", instance="a:1"}'
        values: '0x2 2x10'
    alert_rule_test:
      - eval_time: 5m
        alertname: DatabaseRuleMissesChanges
        exp_alerts: []
      - eval_time: 10m
        alertname: DatabaseRuleMissesChanges
        exp_alerts:
          - exp_labels: { severity: warning, cluster: main }
            exp_annotations:
              summary: "A rule of main cannot delete some of its keys."
              description: "Clients may read stale values until they expire. GET /changes names the table and the fix."
              runbook_url: "ops/runbook/DatabaseRuleMissesChanges.md"

  # The limit is reached for a moment, which is normal, and then for good.
  - interval: 15s
    input_series:
      - series: 'router_misses_in_flight{cluster="main", instance="r:1"}'
        values: '3 20 3 3 20x20'
      - series: 'router_misses_in_flight_limit{cluster="main", instance="r:1"}'
        values: '20x24'
      - series: 'router_misses_in_flight{cluster="main", instance="r:2"}'
        values: '20x24'
      - series: 'router_misses_in_flight_limit{cluster="main", instance="r:2"}'
        values: '0x24'
    alert_rule_test:
      - eval_time: 2m30s
        alertname: DatabaseOverloaded
        exp_alerts: []
      - eval_time: 4m
        alertname: DatabaseOverloaded
        exp_alerts:
          - exp_labels: { severity: warning, cluster: main, instance: "r:1" }
            exp_annotations:
              summary: "The database behind main cannot answer all cache misses. r:1 delays them."
              description: "Reads of missing keys wait, and are refused with --protect-database error. After a loss of the cache, this ends when the hot keys are back."
              runbook_url: "ops/runbook/DatabaseOverloaded.md"

  # Members read their own replicas. The keys are even, and most clients are on web0.
  - interval: 15s
    input_series:
      - { series: 'router_pool_gets_total{cluster="main", instance="web0:1", pool="main"}', values: '0+4200x60' }
      - { series: 'router_upstream_gets_total{cluster="main", instance="web0:1", server="web0", result="hit"}', values: '0+2800x60' }
      - { series: 'router_server_expected_read_ratio{cluster="main", instance="web0:1", server="web0", pool="main"}', values: '0.667x60' }
      - { series: 'router_upstream_gets_total{cluster="main", instance="web0:1", server="web1", result="hit"}', values: '0+700x60' }
      - { series: 'router_server_expected_read_ratio{cluster="main", instance="web0:1", server="web1", pool="main"}', values: '0.167x60' }
      - { series: 'router_upstream_gets_total{cluster="main", instance="web0:1", server="web2", result="hit"}', values: '0+700x60' }
      - { series: 'router_server_expected_read_ratio{cluster="main", instance="web0:1", server="web2", pool="main"}', values: '0.167x60' }
      - { series: 'router_pool_gets_total{cluster="main", instance="web1:1", pool="main"}', values: '0+900x60' }
      - { series: 'router_upstream_gets_total{cluster="main", instance="web1:1", server="web0", result="hit"}', values: '0+150x60' }
      - { series: 'router_server_expected_read_ratio{cluster="main", instance="web1:1", server="web0", pool="main"}', values: '0.167x60' }
      - { series: 'router_upstream_gets_total{cluster="main", instance="web1:1", server="web1", result="hit"}', values: '0+600x60' }
      - { series: 'router_server_expected_read_ratio{cluster="main", instance="web1:1", server="web1", pool="main"}', values: '0.667x60' }
      - { series: 'router_upstream_gets_total{cluster="main", instance="web1:1", server="web2", result="hit"}', values: '0+150x60' }
      - { series: 'router_server_expected_read_ratio{cluster="main", instance="web1:1", server="web2", pool="main"}', values: '0.167x60' }
      - { series: 'router_pool_gets_total{cluster="main", instance="web2:1", pool="main"}', values: '0+900x60' }
      - { series: 'router_upstream_gets_total{cluster="main", instance="web2:1", server="web0", result="hit"}', values: '0+150x60' }
      - { series: 'router_server_expected_read_ratio{cluster="main", instance="web2:1", server="web0", pool="main"}', values: '0.167x60' }
      - { series: 'router_upstream_gets_total{cluster="main", instance="web2:1", server="web1", result="hit"}', values: '0+150x60' }
      - { series: 'router_server_expected_read_ratio{cluster="main", instance="web2:1", server="web1", pool="main"}', values: '0.167x60' }
      - { series: 'router_upstream_gets_total{cluster="main", instance="web2:1", server="web2", result="hit"}', values: '0+600x60' }
      - { series: 'router_server_expected_read_ratio{cluster="main", instance="web2:1", server="web2", pool="main"}', values: '0.667x60' }
      - { series: 'router_server_uptime_seconds{cluster="main", instance="web0:1", server="web0", pool="main"}', values: '0+15x60' }
      - { series: 'router_server_uptime_seconds{cluster="main", instance="web0:1", server="web1", pool="main"}', values: '0+15x60' }
      - { series: 'router_server_uptime_seconds{cluster="main", instance="web0:1", server="web2", pool="main"}', values: '0+15x60' }
    promql_expr_test:
      - expr: ALERTS
        eval_time: 14m
        exp_samples: []

  # The members are equally busy, and a hot key has its replicas on web0 and web1.
  - interval: 15s
    input_series:
      - { series: 'router_pool_gets_total{cluster="main", instance="web0:1", pool="main"}', values: '0+3900x60' }
      - { series: 'router_upstream_gets_total{cluster="main", instance="web0:1", server="web0", result="hit"}', values: '0+3600x60' }
      - { series: 'router_server_expected_read_ratio{cluster="main", instance="web0:1", server="web0", pool="main"}', values: '0.667x60' }
      - { series: 'router_upstream_gets_total{cluster="main", instance="web0:1", server="web1", result="hit"}', values: '0+150x60' }
      - { series: 'router_server_expected_read_ratio{cluster="main", instance="web0:1", server="web1", pool="main"}', values: '0.167x60' }
      - { series: 'router_upstream_gets_total{cluster="main", instance="web0:1", server="web2", result="hit"}', values: '0+150x60' }
      - { series: 'router_server_expected_read_ratio{cluster="main", instance="web0:1", server="web2", pool="main"}', values: '0.167x60' }
      - { series: 'router_pool_gets_total{cluster="main", instance="web1:1", pool="main"}', values: '0+3900x60' }
      - { series: 'router_upstream_gets_total{cluster="main", instance="web1:1", server="web0", result="hit"}', values: '0+150x60' }
      - { series: 'router_server_expected_read_ratio{cluster="main", instance="web1:1", server="web0", pool="main"}', values: '0.167x60' }
      - { series: 'router_upstream_gets_total{cluster="main", instance="web1:1", server="web1", result="hit"}', values: '0+3600x60' }
      - { series: 'router_server_expected_read_ratio{cluster="main", instance="web1:1", server="web1", pool="main"}', values: '0.667x60' }
      - { series: 'router_upstream_gets_total{cluster="main", instance="web1:1", server="web2", result="hit"}', values: '0+150x60' }
      - { series: 'router_server_expected_read_ratio{cluster="main", instance="web1:1", server="web2", pool="main"}', values: '0.167x60' }
      - { series: 'router_pool_gets_total{cluster="main", instance="web2:1", pool="main"}', values: '0+3900x60' }
      - { series: 'router_upstream_gets_total{cluster="main", instance="web2:1", server="web0", result="hit"}', values: '0+3150x60' }
      - { series: 'router_server_expected_read_ratio{cluster="main", instance="web2:1", server="web0", pool="main"}', values: '0.167x60' }
      - { series: 'router_upstream_gets_total{cluster="main", instance="web2:1", server="web1", result="hit"}', values: '0+150x60' }
      - { series: 'router_server_expected_read_ratio{cluster="main", instance="web2:1", server="web1", pool="main"}', values: '0.167x60' }
      - { series: 'router_upstream_gets_total{cluster="main", instance="web2:1", server="web2", result="hit"}', values: '0+600x60' }
      - { series: 'router_server_expected_read_ratio{cluster="main", instance="web2:1", server="web2", pool="main"}', values: '0.667x60' }
      - { series: 'router_server_uptime_seconds{cluster="main", instance="web0:1", server="web0", pool="main"}', values: '0+15x60' }
      - { series: 'router_server_uptime_seconds{cluster="main", instance="web0:1", server="web1", pool="main"}', values: '0+15x60' }
      - { series: 'router_server_uptime_seconds{cluster="main", instance="web0:1", server="web2", pool="main"}', values: '0+15x60' }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples:
          - { labels: '{alertname="ShardSkew"}', value: 1 }

  # A takeover within a minute, and later a lasting partition in which both sides have a coordinator.
  - interval: 15s
    input_series:
      - { series: 'router_store_reachable{cluster="main", instance="a:1"}', values: '1 0 0 1x17 0x20' }
      - { series: 'router_store_reachable{cluster="main", instance="b:1"}', values: '1x41' }
      - { series: 'router_coordinator{cluster="main", instance="b:1"}', values: '1x41' }
      - { series: 'router_coordinator{cluster="main", instance="c:1"}', values: '0 1 1 0x17 1x20' }
    alert_rule_test:
      - eval_time: 4m
        alertname: CoordinatorUnreachable
        exp_alerts: []
      - eval_time: 4m
        alertname: SeveralCoordinators
        exp_alerts: []
      - eval_time: 9m
        alertname: CoordinatorUnreachable
        exp_alerts:
          - exp_labels: { severity: warning, cluster: main }
            exp_annotations:
              summary: "The coordinator of main is unreachable for 1 of its routers."
              description: "Clients are served, but nothing is refilled or resized. Do not restart another machine."
              runbook_url: "ops/runbook/CoordinatorUnreachable.md"
      - eval_time: 9m
        alertname: SeveralCoordinators
        exp_alerts:
          - exp_labels: { severity: critical, cluster: main }
            exp_annotations:
              summary: "main has 2 coordinators."
              description: "There is a network partition, or the machines form several clusters. Clients may read stale values."
              runbook_url: "ops/runbook/SeveralCoordinators.md"
