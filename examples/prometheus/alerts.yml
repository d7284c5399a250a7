# Alerts for ringside. A fault that all sidecars see raises one alert for the cluster, not one for each sidecar.
# Each alert has a summary, an action that says what to do, and a link to its section of docs/operate/runbook.md.
groups:
  - name: ringside
    rules:
      # Answers.
      - alert: RingsideStaleReads
        expr: sum(increase(ringside_stale_reads_total[15m])) > 0
        labels: { severity: critical }
        annotations:
          summary: Cached rows are older than what their shards have.
          action: >-
            Unless an exception in docs/design/consistency.md explains it, this is a bug. Keep the logs, run `ringside
            verify cache`, and report it. Then run `ringside flush KEYSPACE`.
          runbook: docs/operate/runbook.md#a-cached-row-is-stale
      - alert: RingsideErrors
        expr: |
          sum by (code) (rate(ringside_error_replies_total{code=~"CACHEDOWN|SHARDDOWN|TRYAGAIN"}[5m]))
            / on () group_left () sum(rate(ringside_commands_total[5m])) > 0.01
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests are answered {{ $labels.code }}."
          action: >-
            SHARDDOWN and CACHEDOWN name the server: bring it back. If TRYAGAIN lasts, check /changes on the admin port,
            `ringside move status`, and the locks in pg_stat_activity.
          runbook: docs/operate/runbook.md#servers
      - alert: RingsideOverloaded
        expr: sum by (instance) (rate(ringside_error_replies_total{code="OVERLOADED"}[5m])) / sum by (instance) (rate(ringside_commands_total[5m])) > 0.001
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $value | humanizePercentage }} of its requests because queues are full."
          action: >-
            Find the full queue. ringside_shard_shed_total and ringside_row_operations_refused_total point to slow
            shards, ringside_upstream_requests_refused_total to a slow cache server, and
            ringside_private_upstreams_refused_total to too many clients that block or WATCH.
          runbook: docs/operate/runbook.md#requests-are-slow-or-refused
      - alert: RingsideSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(ringside_request_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "One in a hundred requests to {{ $labels.instance }} takes {{ $value | humanizeDuration }} or longer."
          action: >-
            Compare ringside_shard_operation_seconds, ringside_cache_probe_seconds and the sidecar's CPU use, to see
            which of the three is slow.
          runbook: docs/operate/runbook.md#requests-are-slow-or-refused
      - alert: RingsideHitRatioLow
        expr: |
          sum(rate(ringside_row_hits_total[15m])) / (sum(rate(ringside_row_hits_total[15m])) + sum(rate(ringside_row_misses_total[15m]))) < 0.8
            and sum(rate(ringside_row_hits_total[15m])) + sum(rate(ringside_row_misses_total[15m])) > 50
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Only {{ $value | humanizePercentage }} of the rows that are asked for are found in the cache."
          action: >-
            After a restart, wait for the cache to fill. Otherwise look for evictions, a short ttl,
            ringside_cdc_degraded, or jobs that read cold rows.
          runbook: docs/operate/runbook.md#status
      - alert: RingsideWritesUnknown
        expr: sum by (instance) (increase(ringside_cache_writes_unknown_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has told clients that it does not know whether their writes were made."
          action: >-
            Look for a failover or a stalled process, and check whether those writes were made.
          runbook: docs/operate/runbook.md#after-a-failover

      # The SQL port.
      - alert: RingsideSQLOverloaded
        expr: |
          sum by (instance) (rate(ringside_sql_errors_total{code="53300"}[5m]))
            > 0.001 * sum by (instance) (rate(ringside_sql_queries_total[5m]))
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} refuses SQL statements because no session is free."
          action: >-
            Run SHOW SERVERS in the database pgbouncer to see which clients hold the connections. If
            ringside_sql_sessions_kept is high, look for session mode, session locks and temporary tables. Otherwise
            shorten the transactions, or run `ringside shard set NAME --max-connections N`.
          runbook: docs/operate/runbook.md#requests-are-slow-or-refused
      - alert: RingsideSQLCommitsUnknown
        expr: sum by (instance) (increase(ringside_sql_errors_total{code="08007"}[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has told SQL clients that it does not know whether they have committed."
          action: >-
            A commit was answered with 08007. Look for a failover or a stalled process, and check whether the
            transaction has committed.
          runbook: docs/operate/runbook.md#after-a-failover
      - alert: RingsideSQLClientsRefused
        expr: increase(ringside_sql_clients_refused_total[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses SQL clients because postgres.max_clients is reached."
          action: >-
            Look for leaked connections with SHOW CLIENTS in the database pgbouncer, or raise postgres.max_clients.
          runbook: docs/operate/runbook.md#requests-are-slow-or-refused
      - alert: RingsideSQLRefused
        expr: sum(increase(ringside_sql_errors_total{code="0A000"}[10m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Applications keep sending SQL statements that are refused."
          action: >-
            Run `ringside statements --by errors` to see the statements that got 0A000, each with its reason. Change
            them as the hint in the client's error says. docs/reference/sql.md lists the refusals.
          runbook: docs/operate/runbook.md#requests-are-slow-or-refused
      - alert: RingsideSQLErrors
        expr: |
          sum(rate(ringside_sql_statement_errors_total[5m]))
            / sum(rate(ringside_sql_statement_duration_seconds_count[5m])) > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the SQL statements fail."
          action: >-
            Run `ringside statements --by errors` to see the statements, and the last SQLSTATE of each.
          runbook: docs/operate/runbook.md#requests-are-slow-or-refused
      - alert: RingsideSQLSlow
        expr: histogram_quantile(0.99, sum by (route, le) (rate(ringside_sql_statement_duration_seconds_bucket[5m]))) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "One in a hundred SQL statements of the route {{ $labels.route }} takes over a second."
          action: >-
            Run `ringside statements` to find the slow statements of that route. If ringside_sql_queue_oldest_seconds is
            high too, they are waiting for connections.
          runbook: docs/operate/runbook.md#requests-are-slow-or-refused
      - alert: RingsideSQLWaiting
        expr: max by (shard) (avg_over_time(ringside_sql_queue_oldest_seconds[5m])) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "SQL clients wait {{ $value | humanizeDuration }} for a session of the shard {{ $labels.shard }}."
          action: >-
            All of the shard's connections are in use. Run SHOW SERVERS in the database pgbouncer to see which clients
            hold them. Shorten their transactions, or run `ringside shard set NAME --max-connections N`.
          runbook: docs/operate/runbook.md#requests-are-slow-or-refused
      - alert: RingsideStaleResults
        expr: sum(increase(ringside_sql_results_stale_total[15m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "Cached results differ from the answers of the shards."
          action: >-
            No write explains the difference. Keep the logs, and report the bug. Then run `ringside flush TABLE`. If it
            recurs, run `ringside table uncache --all --wait`.
          runbook: docs/operate/runbook.md#cached-results-are-in-doubt
      - alert: RingsideResultHitRatioLow
        expr: |
          sum(rate(ringside_sql_result_hits_total[15m]))
            / (sum(rate(ringside_sql_result_hits_total[15m])) + sum(rate(ringside_sql_result_misses_total[15m]))) < 0.5
            and sum(rate(ringside_sql_result_misses_total[15m])) > 50
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "Only {{ $value | humanizePercentage }} of the cacheable queries are answered from the cache."
          action: >-
            Run `ringside statements` to see each statement's hits, and the table whose writes keep invalidating it.
            Look for evictions, and for statements that no keyed column can narrow.
          runbook: docs/operate/runbook.md#no-result-is-cached
      - alert: RingsideTwoPhaseFailures
        expr: |
          sum(rate(ringside_twophase_commits_total{outcome!="committed"}[5m]))
            / sum(rate(ringside_twophase_commits_total[5m])) > 0.05
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the commits across shards fail."
          action: >-
            The commits are aborted, or their outcome is unknown. Look for a failing shard, deferred constraints,
            serialization failures, or a max_prepared_transactions that is too low.
          runbook: docs/operate/runbook.md#a-shard-fails
      - alert: RingsideTwoPhaseUnresolved
        expr: max(ringside_twophase_unresolved) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A prepared transaction cannot be finished, and keeps its rows locked."
          action: >-
            Run `ringside status`, which names the transaction and its fix. Usually you must bring back the shard that
            decides the commit.
          runbook: docs/operate/runbook.md#a-prepared-transaction-is-stuck

      # Sidecars.
      - alert: RingsideSidecarDown
        expr: up{job="ringside"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The sidecar {{ $labels.instance }} cannot be asked for its metrics."
          action: >-
            Restart the sidecar. If it is running, check the address, the token and the network policy that Prometheus
            uses.
          runbook: docs/operate/runbook.md#a-sidecar-fails
      - alert: RingsideRestarts
        expr: changes(process_start_time_seconds{job="ringside"}[15m]) > 2
        labels: { severity: warning }
        annotations:
          summary: "The sidecar {{ $labels.instance }} is started again and again."
          action: >-
            Read the sidecar's last log line. If it has no error, suspect the liveness probe's timeout or an
            out-of-memory kill. limits.output and limits.request bound each Redis client's memory.
          runbook: docs/operate/runbook.md#a-sidecar-fails
      - alert: RingsideEpochsDiffer
        expr: max(ringside_topology_epoch) - min(ringside_topology_epoch) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: Sidecars act by different topologies.
          action: >-
            A sidecar has an old topology, so it cannot write rows and may miss plain keys. `ringside status` names it.
            Restore its access to the catalog and the shards, or stop it.
          runbook: docs/operate/runbook.md#status
      - alert: RingsideKeyspacesDiffer
        expr: max(ringside_gossip_keyspaces_differ) > 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "Sidecars have different keyspaces, so one key may name different things."
          action: >-
            Give all sidecars the same keyspaces, and reload or restart them.
          runbook: docs/operate/runbook.md#status
      - alert: RingsideConfigRefused
        expr: ringside_config_last_reload_successful == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} failed to reload its configuration."
          action: >-
            The previous configuration still applies. Fix the line that `ringside status` names, give the server the new
            password, or restart the sidecar if the setting requires that.
          runbook: docs/operate/runbook.md#status
      - alert: RingsideGossipSplit
        expr: max(ringside_gossip_members{state="alive"}) - min(ringside_gossip_members{state="alive"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Sidecars do not agree on who is alive.
          action: >-
            Open the gossip port for TCP and UDP, and check gossip.join and gossip.keys. Rows stay correct meanwhile.
          runbook: docs/operate/runbook.md#status
      - alert: RingsideGossipLate
        expr: avg_over_time(ringside_gossip_health_score[10m]) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is too late to take part in the gossip well."
          action: >-
            Check whether the sidecar's machine is overloaded or paused, and raise a CPU limit that throttles it.
          runbook: docs/operate/runbook.md#a-sidecar-freezes-or-vanishes
      - alert: RingsideNameConflict
        expr: sum(increase(ringside_gossip_name_conflicts_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: Two sidecars claim the same name.
          action: >-
            Give the second sidecar, which has stopped, another name, and start it again.
          runbook: docs/operate/runbook.md#status
      - alert: RingsideClientsRefused
        expr: increase(ringside_clients_refused_total[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses clients because max_clients is reached."
          action: >-
            Look for leaked connections with CLIENT LIST, or raise redis.max_clients.
          runbook: docs/operate/runbook.md#requests-are-slow-or-refused
      - alert: RingsideDescriptors
        expr: process_open_fds{job="ringside"} / process_max_fds{job="ringside"} > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of the file descriptors that it may have."
          action: >-
            Raise the limit of open files, with `ulimit -n` or LimitNOFILE, or set limits.client_idle.
          runbook: docs/operate/runbook.md#requests-are-slow-or-refused

      # Cache servers.
      - alert: RingsideCacheServerDown
        expr: max by (server) (ringside_cache_server_up) == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "No sidecar can use the cache server {{ $labels.server }}."
          action: >-
            Restart the server. If a replica has taken over, run `ringside cache set NAME --addr NEW`. If the server is
            gone for good, remove it with `ringside cache remove`.
          runbook: docs/operate/runbook.md#a-cache-server-fails
      - alert: RingsideCacheServerCutOff
        expr: (ringside_cache_server_up == 0) unless on (server) (max by (server) (ringside_cache_server_up) == 0)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot use the cache server {{ $labels.server }}, which others can."
          action: >-
            Check that sidecar's network, DNS, password and certificate.
          runbook: docs/operate/runbook.md#status
      - alert: RingsideRingChangeStuck
        expr: min(ringside_ring_changing) == 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: A change of the cache servers has been going on for an hour.
          action: >-
            /changes on the admin port says what the change waits for. Fix that, or undo the change with `ringside cache
            cancel --wait`.
          runbook: docs/operate/runbook.md#a-change-of-the-cache-servers-is-stuck
      - alert: RingsideRingChangeFailures
        expr: sum(increase(ringside_ring_change_failures_total[15m])) > 3
        labels: { severity: warning }
        annotations:
          summary: The ring cannot be changed.
          action: >-
            The catalog cannot be written, or a cache server cannot be prepared. `ringside status` says which, and
            prints the fix.
          runbook: docs/operate/runbook.md#a-change-of-the-cache-servers-is-stuck

      # Shards.
      - alert: RingsideShardDown
        expr: max by (shard) (ringside_shard_up) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "No sidecar can reach the shard {{ $labels.shard }}."
          action: >-
            Restart the server, or let its DSN lead to the new primary.
          runbook: docs/operate/runbook.md#a-shard-fails
      - alert: RingsideShardCutOff
        expr: (ringside_shard_up == 0) unless on (shard) (max by (shard) (ringside_shard_up) == 0)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot reach the shard {{ $labels.shard }}, which others can."
          action: >-
            Check that sidecar's network, password and certificate, and the shard's pg_hba.conf.
          runbook: docs/operate/runbook.md#status
      - alert: RingsideShardSetup
        expr: max by (shard) (ringside_shard_setup_error) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The database, role or dsn of the shard {{ $labels.shard }} has a fault that will not pass."
          action: >-
            Apply the fix that `ringside status` prints. Typical causes are a missing right and a wrong password.
          runbook: docs/operate/runbook.md#status
      - alert: RingsideTableRefused
        expr: max by (shard) (ringside_shard_table_errors) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A keyspace's table cannot be served on the shard {{ $labels.shard }}."
          action: >-
            The table does not fit its keyspace, often because of a migration. Apply the fix that `ringside status`
            prints.
          runbook: docs/operate/runbook.md#status
      - alert: RingsideShardQueue
        expr: avg_over_time(ringside_shard_queue_oldest_seconds[5m]) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Requests of {{ $labels.instance }} wait {{ $value | humanizeDuration }} for a connection to the shard {{ $labels.shard }}."
          action: >-
            Run `ringside nodes`, which diagnoses the shard's queue. The runbook has the action for each diagnosis.
          runbook: docs/operate/runbook.md#requests-are-slow-or-refused
      - alert: RingsideShardSessions
        expr: sum by (shard) (ringside_shard_sessions_in_use) / sum by (shard) (ringside_shard_sessions_limit) > 0.9
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the connections to the shard {{ $labels.shard }} are in use."
          action: >-
            The budget is almost used up. Run `ringside nodes`, which diagnoses the shard's queue. The runbook has the
            action for each diagnosis.
          runbook: docs/operate/runbook.md#requests-are-slow-or-refused
      - alert: RingsideSlotsShort
        expr: max by (shard) (ringside_shard_slots_short) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The sidecars outnumber the connection slots of the shard {{ $labels.shard }}."
          action: >-
            A sidecar has found no free connection in the last 30 s. Run `ringside shard set NAME --max-connections N`,
            or put a transaction pooler in front of the shard.
          runbook: docs/operate/runbook.md#requests-are-slow-or-refused
      - alert: RingsideOutbox
        expr: max by (shard) (ringside_shard_outbox_oldest_seconds) > 60
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Copies of rows of the shard {{ $labels.shard }} have been waiting {{ $value | humanizeDuration }} to be deleted."
          action: >-
            Invalidations are waiting for an unreachable cache server, so those rows are read from the shard. Repair
            that server, or stop it.
          runbook: docs/operate/runbook.md#a-cache-server-fails
      - alert: RingsideMovesPutOff
        expr: sum(increase(ringside_move_cutovers_total{outcome="put off"}[30m])) > 10 unless sum(increase(ringside_move_cutovers_total{outcome="committed"}[30m])) > 0
        labels: { severity: warning }
        annotations:
          summary: A move of rows does not come to its end, its cut-overs are put off again and again.
          action: >-
            Run `ringside move status`, which names the cause. End long transactions. If cut-overs take too long, raise
            limits.move_cutover.
          runbook: docs/operate/runbook.md#a-move-is-stuck

      # What others change on the shards.
      - alert: RingsideInvalidationLate
        expr: min by (shard) (ringside_cdc_degraded) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Nobody follows what others change on the shard {{ $labels.shard }}: its rows are cached for 1 s at most."
          action: >-
            The WAL reader is behind or absent, so direct writes show late and the shard gets more reads. Apply the fix
            that `ringside status` prints.
          runbook: docs/operate/runbook.md#direct-writes-show-late
      - alert: RingsideKeyspaceNotFollowed
        expr: max by (shard) (ringside_cdc_unfollowed_keyspaces) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Changes that others make on the shard {{ $labels.shard }} are not followed: cached rows may be as old as their ttl."
          action: >-
            Apply the fix that `ringside status` prints, or accept stale reads with `invalidation: off`.
          runbook: docs/operate/runbook.md#direct-writes-show-late
      - alert: RingsideSlotKeepsLog
        expr: max by (shard) (ringside_cdc_slot_retained_bytes) > 1e9 or min by (shard) (ringside_cdc_slot_safe_bytes) < 2e8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The replication slot on the shard {{ $labels.shard }} keeps much log, or is about to be lost."
          action: >-
            A long transaction or a stuck WAL reader makes the slot retain WAL. End the transaction, or repair the cache
            servers. If the disk is about to fill, drop the slot as the runbook shows.
          runbook: docs/operate/runbook.md#direct-writes-show-late
