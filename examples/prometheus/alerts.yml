# Alerts for ringside. Those that a cluster's sidecars agree on are one for the cluster, not one for each sidecar. What to do about each stands in
# docs/operate/runbook.md under its name.
groups:
  - name: ringside
    rules:
      # Answers.
      - alert: RingsideStaleReads
        expr: sum(increase(ringside_stale_reads_total[15m])) > 0
        labels: { severity: critical }
        annotations:
          summary: Cached rows are older than what their shards have.
          runbook: docs/operate/runbook.md#ringsidestalereads
      - alert: RingsideErrors
        expr: |
          sum by (code) (rate(ringside_error_replies_total{code=~"CACHEDOWN|SHARDDOWN|TRYAGAIN"}[5m]))
            / on () group_left () sum(rate(ringside_commands_total[5m])) > 0.01
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests are answered {{ $labels.code }}."
          runbook: docs/operate/runbook.md#ringsideerrors
      - alert: RingsideOverloaded
        expr: sum by (instance) (rate(ringside_error_replies_total{code="OVERLOADED"}[5m])) / sum by (instance) (rate(ringside_commands_total[5m])) > 0.001
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $value | humanizePercentage }} of its requests because queues are full."
          runbook: docs/operate/runbook.md#ringsideoverloaded
      - alert: RingsideSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(ringside_request_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "One in a hundred requests to {{ $labels.instance }} takes {{ $value | humanizeDuration }} or longer."
          runbook: docs/operate/runbook.md#ringsideslow
      - alert: RingsideHitRatioLow
        expr: |
          sum(rate(ringside_row_hits_total[15m])) / (sum(rate(ringside_row_hits_total[15m])) + sum(rate(ringside_row_misses_total[15m]))) < 0.8
            and sum(rate(ringside_row_hits_total[15m])) + sum(rate(ringside_row_misses_total[15m])) > 50
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Only {{ $value | humanizePercentage }} of the rows that are asked for are found in the cache."
          runbook: docs/operate/runbook.md#ringsidehitratiolow
      - alert: RingsideWritesUnknown
        expr: sum by (instance) (increase(ringside_cache_writes_unknown_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has told clients that it does not know whether their writes were made."
          runbook: docs/operate/runbook.md#ringsidewritesunknown

      # The SQL port.
      - alert: RingsideSQLOverloaded
        expr: |
          sum by (instance) (rate(ringside_sql_errors_total{code="53300"}[5m]))
            > 0.001 * sum by (instance) (rate(ringside_sql_queries_total[5m]))
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} refuses SQL statements because no session is free."
          runbook: docs/operate/runbook.md#ringsidesqloverloaded
      - alert: RingsideSQLCommitsUnknown
        expr: sum by (instance) (increase(ringside_sql_errors_total{code="08007"}[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has told SQL clients that it does not know whether they have committed."
          runbook: docs/operate/runbook.md#ringsidesqlcommitsunknown
      - alert: RingsideSQLClientsRefused
        expr: increase(ringside_sql_clients_refused_total[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses SQL clients because postgres.max_clients is reached."
          runbook: docs/operate/runbook.md#ringsidesqlclientsrefused
      - alert: RingsideSQLRefused
        expr: sum(increase(ringside_sql_errors_total{code="0A000"}[10m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Applications keep sending SQL statements that are refused."
          runbook: docs/operate/runbook.md#ringsidesqlrefused
      - alert: RingsideSQLErrors
        expr: |
          sum(rate(ringside_sql_statement_errors_total[5m]))
            / sum(rate(ringside_sql_statement_duration_seconds_count[5m])) > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the SQL statements fail."
          runbook: docs/operate/runbook.md#ringsidesqlerrors
      - alert: RingsideSQLSlow
        expr: histogram_quantile(0.99, sum by (route, le) (rate(ringside_sql_statement_duration_seconds_bucket[5m]))) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "One in a hundred SQL statements of the route {{ $labels.route }} takes over a second."
          runbook: docs/operate/runbook.md#ringsidesqlslow
      - alert: RingsideSQLWaiting
        expr: max by (shard) (avg_over_time(ringside_sql_queue_oldest_seconds[5m])) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "SQL clients wait {{ $value | humanizeDuration }} for a session of the shard {{ $labels.shard }}."
          runbook: docs/operate/runbook.md#ringsidesqlwaiting
      - alert: RingsideStaleResults
        expr: sum(increase(ringside_sql_results_stale_total[15m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "Cached results differ from the answers of the shards."
          runbook: docs/operate/runbook.md#ringsidestaleresults
      - alert: RingsideResultHitRatioLow
        expr: |
          sum(rate(ringside_sql_result_hits_total[15m]))
            / (sum(rate(ringside_sql_result_hits_total[15m])) + sum(rate(ringside_sql_result_misses_total[15m]))) < 0.5
            and sum(rate(ringside_sql_result_misses_total[15m])) > 50
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "Only {{ $value | humanizePercentage }} of the cacheable queries are answered from the cache."
          runbook: docs/operate/runbook.md#ringsideresulthitratiolow
      - alert: RingsideTwoPhaseFailures
        expr: |
          sum(rate(ringside_twophase_commits_total{outcome!="committed"}[5m]))
            / sum(rate(ringside_twophase_commits_total[5m])) > 0.05
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the commits across shards fail."
          runbook: docs/operate/runbook.md#ringsidetwophasefailures
      - alert: RingsideTwoPhaseUnresolved
        expr: max(ringside_twophase_unresolved) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A prepared transaction cannot be finished, and keeps its rows locked."
          runbook: docs/operate/runbook.md#ringsidetwophaseunresolved

      # Sidecars.
      - alert: RingsideSidecarDown
        expr: up{job="ringside"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The sidecar {{ $labels.instance }} cannot be asked for its metrics."
          runbook: docs/operate/runbook.md#ringsidesidecardown
      - alert: RingsideRestarts
        expr: changes(process_start_time_seconds{job="ringside"}[15m]) > 2
        labels: { severity: warning }
        annotations:
          summary: "The sidecar {{ $labels.instance }} is started again and again."
          runbook: docs/operate/runbook.md#ringsiderestarts
      - alert: RingsideEpochsDiffer
        expr: max(ringside_topology_epoch) - min(ringside_topology_epoch) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: Sidecars act by different topologies.
          runbook: docs/operate/runbook.md#ringsideepochsdiffer
      - alert: RingsideKeyspacesDiffer
        expr: max(ringside_gossip_keyspaces_differ) > 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "Sidecars have different keyspaces, so one key may name different things."
          runbook: docs/operate/runbook.md#ringsidekeyspacesdiffer
      - alert: RingsideConfigRefused
        expr: ringside_config_last_reload_successful == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} failed to reload its configuration."
          runbook: docs/operate/runbook.md#ringsideconfigrefused
      - alert: RingsideGossipSplit
        expr: max(ringside_gossip_members{state="alive"}) - min(ringside_gossip_members{state="alive"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Sidecars do not agree on who is alive.
          runbook: docs/operate/runbook.md#ringsidegossipsplit
      - alert: RingsideGossipLate
        expr: avg_over_time(ringside_gossip_health_score[10m]) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is too late to take part in the gossip well."
          runbook: docs/operate/runbook.md#ringsidegossiplate
      - alert: RingsideNameConflict
        expr: sum(increase(ringside_gossip_name_conflicts_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: Two sidecars claim the same name.
          runbook: docs/operate/runbook.md#ringsidenameconflict
      - alert: RingsideClientsRefused
        expr: increase(ringside_clients_refused_total[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses clients because max_clients is reached."
          runbook: docs/operate/runbook.md#ringsideclientsrefused
      - alert: RingsideDescriptors
        expr: process_open_fds{job="ringside"} / process_max_fds{job="ringside"} > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of the file descriptors that it may have."
          runbook: docs/operate/runbook.md#ringsidedescriptors

      # Cache servers.
      - alert: RingsideCacheServerDown
        expr: max by (server) (ringside_cache_server_up) == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "No sidecar can use the cache server {{ $labels.server }}."
          runbook: docs/operate/runbook.md#ringsidecacheserverdown
      - alert: RingsideCacheServerCutOff
        expr: (ringside_cache_server_up == 0) unless on (server) (max by (server) (ringside_cache_server_up) == 0)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot use the cache server {{ $labels.server }}, which others can."
          runbook: docs/operate/runbook.md#ringsidecacheservercutoff
      - alert: RingsideRingChangeStuck
        expr: min(ringside_ring_changing) == 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: A change of the cache servers has been going on for an hour.
          runbook: docs/operate/runbook.md#ringsideringchangestuck
      - alert: RingsideRingChangeFailures
        expr: sum(increase(ringside_ring_change_failures_total[15m])) > 3
        labels: { severity: warning }
        annotations:
          summary: The ring cannot be changed.
          runbook: docs/operate/runbook.md#ringsideringchangefailures

      # Shards.
      - alert: RingsideShardDown
        expr: max by (shard) (ringside_shard_up) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "No sidecar can reach the shard {{ $labels.shard }}."
          runbook: docs/operate/runbook.md#ringsidesharddown
      - alert: RingsideShardCutOff
        expr: (ringside_shard_up == 0) unless on (shard) (max by (shard) (ringside_shard_up) == 0)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot reach the shard {{ $labels.shard }}, which others can."
          runbook: docs/operate/runbook.md#ringsideshardcutoff
      - alert: RingsideShardSetup
        expr: max by (shard) (ringside_shard_setup_error) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The database, role or dsn of the shard {{ $labels.shard }} has a fault that will not pass."
          runbook: docs/operate/runbook.md#ringsideshardsetup
      - alert: RingsideTableRefused
        expr: max by (shard) (ringside_shard_table_errors) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A keyspace's table cannot be served on the shard {{ $labels.shard }}."
          runbook: docs/operate/runbook.md#ringsidetablerefused
      - alert: RingsideShardQueue
        expr: avg_over_time(ringside_shard_queue_oldest_seconds[5m]) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Requests of {{ $labels.instance }} wait {{ $value | humanizeDuration }} for a connection to the shard {{ $labels.shard }}."
          runbook: docs/operate/runbook.md#ringsideshardqueue
      - alert: RingsideShardSessions
        expr: sum by (shard) (ringside_shard_sessions_in_use) / sum by (shard) (ringside_shard_sessions_limit) > 0.9
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the connections to the shard {{ $labels.shard }} are in use."
          runbook: docs/operate/runbook.md#ringsideshardsessions
      - alert: RingsideSlotsShort
        expr: max by (shard) (ringside_shard_slots_short) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The sidecars outnumber the connection slots of the shard {{ $labels.shard }}."
          runbook: docs/operate/runbook.md#ringsideslotsshort
      - alert: RingsideOutbox
        expr: max by (shard) (ringside_shard_outbox_oldest_seconds) > 60
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Copies of rows of the shard {{ $labels.shard }} have been waiting {{ $value | humanizeDuration }} to be deleted."
          runbook: docs/operate/runbook.md#ringsideoutbox
      - alert: RingsideMovesPutOff
        expr: sum(increase(ringside_move_cutovers_total{outcome="put off"}[30m])) > 10 unless sum(increase(ringside_move_cutovers_total{outcome="committed"}[30m])) > 0
        labels: { severity: warning }
        annotations:
          summary: A move of rows does not come to its end, its cut-overs are put off again and again.
          runbook: docs/operate/runbook.md#ringsidemovesputoff

      # What others change on the shards.
      - alert: RingsideInvalidationLate
        expr: min by (shard) (ringside_cdc_degraded) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Nobody follows what others change on the shard {{ $labels.shard }}: its rows are cached for 1 s at most."
          runbook: docs/operate/runbook.md#ringsideinvalidationlate
      - alert: RingsideKeyspaceNotFollowed
        expr: max by (shard) (ringside_cdc_unfollowed_keyspaces) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Changes that others make on the shard {{ $labels.shard }} are not followed: cached rows may be as old as their ttl."
          runbook: docs/operate/runbook.md#ringsidekeyspacenotfollowed
      - alert: RingsideSlotKeepsLog
        expr: max by (shard) (ringside_cdc_slot_retained_bytes) > 1e9 or min by (shard) (ringside_cdc_slot_safe_bytes) < 2e8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The replication slot on the shard {{ $labels.shard }} keeps much log, or is about to be lost."
          runbook: docs/operate/runbook.md#ringsideslotkeepslog
