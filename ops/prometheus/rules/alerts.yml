# Every alert has a page in ops/runbook, named after it, and a test in rules/tests.
# critical: somebody gets up. warning: somebody looks today.
groups:
  - name: cache
    rules:
      - alert: CacheNodeDown
        expr: up{job="cache-node"} == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Server {{ $labels.instance }} is down."
          description: "Its keys are misses until the server is back and warm. In a replicated pool, the other servers answer."
          runbook_url: ops/runbook/CacheNodeDown.md
      - alert: HitRateDrop
        # Below ten gets a second a hit rate is noise.
        expr: |
          cluster:hit_ratio:rate1m < 0.95 * (cluster:hit_ratio:rate1m offset 1h)
            and cluster:gets:rate1m > 10
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Hit rate of {{ $labels.cluster }} is {{ $value | humanizePercentage }}, more than 5 % below an hour ago."
          description: "Your database gets one more read for every 100 requests and percentage point."
          runbook_url: ops/runbook/HitRateDrop.md
      - alert: NodeCold
        # Routers compare a server with its pool. Without a router, a node is compared with its cluster.
        # With local reads, a server's hit rate is that of its own clients, and CopiesMissing covers a cold one.
        expr: |
          label_replace(
            server:router_get_hits:rate1m / (server:router_gets:rate1m > 1)
              < on (cluster, pool) group_left
                0.8 * sum by (cluster, pool) (server:router_get_hits:rate1m) / sum by (cluster, pool) (server:router_gets:rate1m)
              and on (cluster, server) router_server_uptime_seconds < 600
              unless on (cluster, pool) router_server_expected_read_ratio,
            "instance", "$1", "server", "(.+)"
          )
          or instance:memcached_hit_ratio:rate1m
            < on (cluster) group_left 0.8 * cluster:memcached_hit_ratio:rate1m
            and on (cluster, instance) memcached_uptime_seconds < 600
            unless on (cluster) server:router_gets:rate1m
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} was started less than ten minutes ago, and its hit rate is only {{ $value | humanizePercentage }}."
          description: "It is filling. Do not restart another server before this one is warm."
          runbook_url: ops/runbook/NodeCold.md
      - alert: ShardSkew
        expr: cluster:memcached_gets:max_over_mean > 1.3
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The busiest node of {{ $labels.cluster }} has {{ $value | humanize }} times its share of the load."
          description: "Typical causes are a hot key, unequal weights, or a hash that is uneven."
          runbook_url: ops/runbook/ShardSkew.md
      - alert: BackendNearLimit
        expr: cluster:misses:rate1m > 0.8 * cluster:backend_capacity:reads_per_second
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanize }} misses per second reach the database behind {{ $labels.cluster }}. This is over 80 % of its limit."
          description: "Above the limit, reads time out and nothing fills the cache. The overload then continues by itself."
          runbook_url: ops/runbook/BackendNearLimit.md
      - alert: DatabaseOverloaded
        expr: |
          max by (cluster, instance) (router_misses_in_flight / (router_misses_in_flight_limit > 0)) >= 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The database behind {{ $labels.cluster }} cannot answer all cache misses. {{ $labels.instance }} delays them."
          description: "Reads of missing keys wait, and are refused with --protect-database error. After a loss of the cache, this ends when the hot keys are back."
          runbook_url: ops/runbook/DatabaseOverloaded.md
      - alert: StoresRefused
        expr: sum by (cluster, instance) (rate(cache_node_stores_rejected_total{reason="no_memory"}[5m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses to store values, because it has too little memory."
          description: "It was started with -M (never evict), or its values are large compared with its memory."
          runbook_url: ops/runbook/StoresRefused.md
      - alert: ServerLacksMemory
        expr: max by (cluster, instance, cause) (cache_node_memory_shortage) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} evicts items below its -m, because {{ if eq $labels.cause "no_space" }}the file system of its items is full{{ else }}the system refuses it more memory{{ end }}.'
          description: "Evicted replicas are not refilled. Do not restart another server until it has room."
          runbook_url: ops/runbook/ServerLacksMemory.md
      - alert: FlashFails
        expr: sum by (cluster, instance) (increase(cache_node_flash_errors_total[10m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The flash drive of {{ $labels.instance }} reports errors."
          description: "It refuses reads or writes, or returns damaged records, so the hit rate falls."
          runbook_url: ops/runbook/FlashFails.md
      - alert: ConnectionsNearLimit
        expr: |
          max by (cluster, job, instance) (memcached_current_connections / memcached_max_connections) > 0.8
            or max by (cluster, job, instance) (router_client_connections / router_client_connections_limit) > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its allowed client connections."
          description: "At the limit, it refuses new clients."
          runbook_url: ops/runbook/ConnectionsNearLimit.md
      - alert: ClientsOverMemory
        expr: |
          sum by (cluster, instance) (rate(cache_node_connections_over_memory_total[5m])) > 0
            or sum by (cluster, instance) (rate(router_client_connections_over_memory_total[5m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} closes clients, because they use too much memory."
          description: "Clients send incomplete values or do not read their answers, or there are too many clients with large values."
          runbook_url: ops/runbook/ClientsOverMemory.md
  - name: router
    rules:
      - alert: RouterDown
        expr: up{job="router"} == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Router {{ $labels.instance }} is unreachable."
          description: "Clients that use only this router have no cache. All their reads go to the database."
          runbook_url: ops/runbook/RouterDown.md
      - alert: ServerGivenUp
        # A dead machine raises RouterDown or CacheNodeDown. This one fires if more servers are down than those explain.
        # A separate router has no server, so it explains none. Only members export router_state_disk_full.
        expr: |
          max by (cluster, server) (router_server_state{state=~"soft_tko|hard_tko"}) == 1
            unless on (cluster)
              count by (cluster) (
                up{job="cache-node"} == 0
                  or up{job="router"} == 0 and on (cluster, instance) last_over_time(router_state_disk_full[1d])
              ) >= count by (cluster) (max by (cluster, server) (router_server_state{state=~"soft_tko|hard_tko"}) == 1)
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Server {{ $labels.server }} is down for a router."
          description: "The server refused connections or timed out. The router uses it again when it answers a probe."
          runbook_url: ops/runbook/ServerGivenUp.md
      - alert: RequestsFail
        expr: cluster:router_failures:rate1m > 0.01 * cluster:router_requests:rate1m
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanize }} requests per second of {{ $labels.cluster }} fail."
          description: "This is more than 1 % of the requests. Clients see misses for gets and errors for writes."
          runbook_url: ops/runbook/RequestsFail.md
      - alert: ServerOverloaded
        expr: |
          sum by (cluster, server) (rate(router_upstream_delayed_total[1m]))
            / sum by (cluster, server) (rate(router_upstream_requests_total[1m])) > 0.01
            and sum by (cluster, server) (rate(router_upstream_queued_total[1m])) > 0
            and sum by (cluster, server) (rate(router_upstream_replies_total[1m])) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Server {{ $labels.server }} or its link is overloaded."
          description: "{{ $value | humanizePercentage }} of its requests wait too long in the router."
          runbook_url: ops/runbook/ServerOverloaded.md
      - alert: ClientsRefused
        expr: sum by (cluster, instance) (rate(router_client_connections_rejected_total[1m])) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Router {{ $labels.instance }} refuses new clients."
          description: "It has reached its limit of client connections."
          runbook_url: ops/runbook/ClientsRefused.md
      - alert: ServerSlow
        expr: server:router_upstream_reply_seconds:p99_rate1m > 0.05
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "1 % of the answers of server {{ $labels.server }} take longer than {{ $value | humanizeDuration }}."
          description: "A cache normally answers within a millisecond. Look for swapping, other busy processes or very large values."
          runbook_url: ops/runbook/ServerSlow.md
      - alert: RouterConfigRefused
        expr: max by (cluster, instance) (router_config_rejected) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Router {{ $labels.instance }} refused its new configuration and still uses the former one."
          description: "The changes in the file have no effect. Without a state directory, the router does not start again until the file is correct."
          runbook_url: ops/runbook/RouterConfigRefused.md
      - alert: ChangeWaits
        expr: max by (cluster, instance) (router_change_needs_force) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Router {{ $labels.instance }} delays a resize that looks like a mistake."
          description: "The resize would remove many servers at once. The former servers stay in use until you confirm it."
          runbook_url: ops/runbook/ChangeWaits.md
      - alert: RouterCertificatesRefused
        expr: max by (cluster, instance) (router_tls_certificates_bad) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Router {{ $labels.instance }} cannot use its new certificates and still uses the former ones."
          description: "Connections work until the former certificates expire. After a restart, the router would not start."
          runbook_url: ops/runbook/RouterCertificatesRefused.md
      - alert: CertificateExpires
        expr: |
          (
            min by (cluster, instance) (router_tls_certificate_expiry_timestamp_seconds)
            or min by (cluster, instance) (cache_node_tls_certificate_expiry_timestamp_seconds)
          ) - time() < 14 * 86400
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          description: "After that, TLS clients and servers that verify the certificate cannot connect."
          runbook_url: ops/runbook/CertificateExpires.md
      - alert: TlsHandshakesFail
        expr: |
          sum by (cluster, instance) (rate(router_tls_handshakes_total{with="servers", result="failed"}[1m])) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Router {{ $labels.instance }} cannot complete a TLS handshake with a server."
          description: "Gets of its keys are misses and writes are errors. Common causes: an expired certificate, an unknown CA, or a CA certificate used for the server (CaUsedAsEndEntity)."
          runbook_url: ops/runbook/TlsHandshakesFail.md
      - alert: CopiesMissing
        expr: min by (cluster, pool) (router_pool_full_copies < router_pool_copies)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Pool {{ $labels.pool }} has only {{ $value }} replicas in sync."
          description: "A server is down, or is still being refilled. Do not restart or remove another one."
          runbook_url: ops/runbook/CopiesMissing.md
      - alert: CoordinatorUnreachable
        # Members choose another coordinator within about 15 s.
        expr: count by (cluster) (router_store_reachable == 0)
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The coordinator of {{ $labels.cluster }} is unreachable for {{ $value }} of its routers."
          description: "Clients are served, but nothing is refilled or resized. Do not restart another machine."
          runbook_url: ops/runbook/CoordinatorUnreachable.md
      - alert: SeveralCoordinators
        expr: sum by (cluster) (router_coordinator) > 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.cluster }} has {{ $value }} coordinators."
          description: "There is a network partition, or the machines form several clusters. Clients may read stale values."
          runbook_url: ops/runbook/SeveralCoordinators.md
      - alert: InvalidationsSpooled
        expr: sum by (cluster, pool, server) (router_invalidations_pending) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Deletes have been pending for server {{ $labels.server }} for a minute: {{ $value | humanize }} keys now."
          description: "The server missed these deletes. The router does not read these keys there until the deletes are done. It does not read a replica at all."
          runbook_url: ops/runbook/InvalidationsSpooled.md
      - alert: SpoolFailed
        expr: max by (cluster, instance) (router_spool_failed) == 1
        labels: { severity: critical }
        annotations:
          summary: "Router {{ $labels.instance }} cannot write to its --state directory."
          description: "Until it can, deletes that do not reach every server are answered with an error."
          runbook_url: ops/runbook/SpoolFailed.md
      - alert: DiskFull
        expr: max by (cluster, instance) (router_state_disk_full) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The disk with the state directory of {{ $labels.instance }} is full or read-only."
          description: "Its writes can fail when another machine stops. Do not restart another machine until it has room."
          runbook_url: ops/runbook/DiskFull.md
      - alert: RegionBehind
        expr: max by (cluster, pool) (router_region_behind_seconds) > 10
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The region of pool {{ $labels.pool }} is {{ $value | humanizeDuration }} behind."
          description: "It has not confirmed the deletes of this region. Its clients can read stale values."
          runbook_url: ops/runbook/RegionBehind.md
      - alert: RegionDeletesLost
        expr: sum by (cluster, pool) (increase(router_region_deletes_lost_total[15m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "Deletes for the region of pool {{ $labels.pool }} were lost."
          description: "Its clients can read stale values until these expire or the region is flushed."
          runbook_url: ops/runbook/RegionDeletesLost.md
  - name: gossip
    rules:
      - alert: RoutersUseDifferentServers
        expr: max by (cluster) (router_differing_routers) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Routers of {{ $labels.cluster }} use different lists of servers."
          description: "Clients may read stale values. Give all routers the same list, or start them with --coordinator."
          runbook_url: ops/runbook/RoutersUseDifferentServers.md
      - alert: GossipAlone
        expr: |
          max by (cluster, instance) (router_gossip_isolated) == 1
            or max by (cluster, instance) (cache_node_gossip_isolated) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} finds no other member of its cluster."
          description: "Routers do not find such a server. A router in this state keeps its last list of servers."
          runbook_url: ops/runbook/GossipAlone.md
      - alert: GossipRefused
        expr: |
          sum by (cluster, instance, reason) (rate(router_gossip_refused_total{reason=~"other_.*"}[5m])) > 0
            or sum by (cluster, instance, reason) (rate(cache_node_gossip_refused_total{reason=~"other_.*"}[5m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses a new member of the cluster: {{ $labels.reason }}."
          description: "The other process has another key, another cluster name or a wrong clock. The log contains its address."
          runbook_url: ops/runbook/GossipRefused.md
      - alert: DatabaseLogBehind
        expr: max by (cluster, instance) (router_database_log_behind_seconds) > 10
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Changes of the database have waited at {{ $labels.instance }} for {{ $value | humanizeDuration }}."
          description: "The router has not deleted the keys of changed rows. Clients read stale values, or get misses above max_delay."
          runbook_url: ops/runbook/DatabaseLogBehind.md
      - alert: DatabaseLogGrows
        expr: max by (cluster) (router_database_log_backlog_bytes) > 1e9
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The routers of {{ $labels.cluster }} have not finished {{ $value | humanize1024 }}B of the database's log."
          description: "PostgreSQL keeps this log, which can fill its disk. MySQL and MariaDB remove it after some time, and the routers then miss changes."
          runbook_url: ops/runbook/DatabaseLogGrows.md
      - alert: DatabaseLogLost
        expr: sum by (cluster) (increase(router_database_log_gaps_total[1h])) > 0
        labels: { severity: critical }
        annotations:
          summary: "The routers of {{ $labels.cluster }} have missed changes of the database."
          description: "The routers delete all keys that match a rule, unless the rules file says otherwise. The database gets more reads."
          runbook_url: ops/runbook/DatabaseLogLost.md
      - alert: DatabaseRuleMissesChanges
        expr: max by (cluster) (router_database_rule_warnings) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A rule of {{ $labels.cluster }} cannot delete some of its keys."
          description: "Clients may read stale values until they expire. GET /changes names the table and the fix."
          runbook_url: ops/runbook/DatabaseRuleMissesChanges.md
  - name: loadtest
    rules:
      - alert: StaleReads
        expr: sum by (cluster) (increase(loadtest_stale_reads{phase="",predicted="false"}[5m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "The load test read {{ $value | humanize }} values older than the last acknowledged write."
          description: "A server that had missed a write or a delete was read."
          runbook_url: ops/runbook/StaleReads.md
      - alert: LoadtestInvalid
        expr: max by (cluster, instance) (loadtest_lag_p99{phase="",predicted="false"}) > 0.01
        for: 15s
        labels: { severity: warning }
        annotations:
          summary: "The load generator {{ $labels.instance }} sends 1 % of its requests more than {{ $value | humanizeDuration }} late."
          description: "The measured latencies are void. The hit rates still count."
          runbook_url: ops/runbook/LoadtestInvalid.md
