# promtool test rules: the alerts that say most, each with a case in which it must be heard and one in which it must not.
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: one stale read is enough
    interval: 15s
    input_series:
      - { series: 'ringside_stale_reads_total{instance="a"}', values: "0x20 1x60" }
      - { series: 'ringside_stale_reads_total{instance="b"}', values: "0x80" }
    alert_rule_test:
      - { eval_time: 4m, alertname: RingsideStaleReads, exp_alerts: [] }
      - eval_time: 6m
        alertname: RingsideStaleReads
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: Cached rows are older than what their shards have.
              action: >-
                Unless an exception in docs/design/consistency.md explains it, this is a bug. Keep the logs, run
                `ringside verify cache`, and report it. Then run `ringside flush KEYSPACE`.
              runbook: docs/operate/runbook.md#a-cached-row-is-stale
  - name: a shard that nobody reaches is down, one that a single sidecar does not reach is cut off from it
    interval: 15s
    input_series:
      - { series: 'ringside_shard_up{instance="a",shard="s1"}', values: "0x20" }
      - { series: 'ringside_shard_up{instance="b",shard="s1"}', values: "0x20" }
      - { series: 'ringside_shard_up{instance="a",shard="s2"}', values: "0x20" }
      - { series: 'ringside_shard_up{instance="b",shard="s2"}', values: "1x20" }
    alert_rule_test:
      - eval_time: 4m
        alertname: RingsideShardDown
        exp_alerts:
          - exp_labels: { severity: critical, shard: s1 }
            exp_annotations:
              summary: No sidecar can reach the shard s1.
              action: >-
                Restart the server, or let its DSN lead to the new primary.
              runbook: docs/operate/runbook.md#a-shard-fails
      - eval_time: 4m
        alertname: RingsideShardCutOff
        exp_alerts:
          - exp_labels: { severity: critical, shard: s2, instance: a }
            exp_annotations:
              summary: "a cannot reach the shard s2, which others can."
              action: >-
                Check that sidecar's network, password and certificate, and the shard's pg_hba.conf.
              runbook: docs/operate/runbook.md#status
  - name: a share of errors counts, not their number; what the application does wrong does not
    interval: 15s
    input_series:
      - { series: 'ringside_commands_total{instance="a",command="get"}', values: "0+1000x40" }
      - { series: 'ringside_error_replies_total{instance="a",code="SHARDDOWN"}', values: "0+20x40" }
      - { series: 'ringside_error_replies_total{instance="a",code="CACHEDOWN"}', values: "0+5x40" }
      - { series: 'ringside_error_replies_total{instance="a",code="BADROW"}', values: "0+500x40" }
    alert_rule_test:
      - eval_time: 9m
        alertname: RingsideErrors
        exp_alerts:
          - exp_labels: { severity: critical, code: SHARDDOWN }
            exp_annotations:
              summary: "2% of the requests are answered SHARDDOWN."
              action: >-
                SHARDDOWN and CACHEDOWN name the server: bring it back. If TRYAGAIN lasts, check /changes on the admin
                port, `ringside move status`, and the locks in pg_stat_activity.
              runbook: docs/operate/runbook.md#servers
  - name: a change that spreads is not a difference
    interval: 15s
    input_series:
      - { series: 'ringside_topology_epoch{instance="a"}', values: "1x3 2x60" }
      - { series: 'ringside_topology_epoch{instance="b"}', values: "1x4 2x20 2x40" }
      - { series: 'ringside_topology_epoch{instance="c"}', values: "1x5 2x20 3x40" }
    alert_rule_test:
      - { eval_time: 6m, alertname: RingsideEpochsDiffer, exp_alerts: [] }
      - eval_time: 14m
        alertname: RingsideEpochsDiffer
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: Sidecars act by different topologies.
              action: >-
                A sidecar has an old topology, so it cannot write rows and may miss plain keys. `ringside status` names
                it. Restore its access to the catalog and the shards, or stop it.
              runbook: docs/operate/runbook.md#status
  - name: a configuration that is fixed at once raises no alert
    interval: 15s
    input_series:
      - { series: 'ringside_config_last_reload_successful{instance="a"}', values: "1x3 0x2 1x60" }
      - { series: 'ringside_config_last_reload_successful{instance="b"}', values: "1x3 0x60" }
    alert_rule_test:
      - eval_time: 4m
        alertname: RingsideConfigRefused
        exp_alerts:
          - exp_labels: { severity: warning, instance: b }
            exp_annotations:
              summary: "b failed to reload its configuration."
              action: >-
                The previous configuration still applies. Fix the line that `ringside status` names, give the server the
                new password, or restart the sidecar if the setting requires that.
              runbook: docs/operate/runbook.md#status
  - name: few reads say nothing about the hit ratio
    interval: 15s
    input_series:
      - { series: 'ringside_row_hits_total{instance="a"}', values: "0+10x200" }
      - { series: 'ringside_row_misses_total{instance="a"}', values: "0+100x200" }
    alert_rule_test:
      - { eval_time: 45m, alertname: RingsideHitRatioLow, exp_alerts: [] }
  - name: keyspaces may differ while a reload goes through the sidecars, but not for long
    interval: 15s
    input_series:
      - { series: 'ringside_gossip_keyspaces_differ{instance="a"}', values: "0x4 1x60" }
      - { series: 'ringside_gossip_keyspaces_differ{instance="b"}', values: "0x4 1x60" }
    alert_rule_test:
      - { eval_time: 9m, alertname: RingsideKeyspacesDiffer, exp_alerts: [] }
      - eval_time: 14m
        alertname: RingsideKeyspacesDiffer
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "Sidecars have different keyspaces, so one key may name different things."
              action: >-
                Give all sidecars the same keyspaces, and reload or restart them.
              runbook: docs/operate/runbook.md#status
  - name: a lasting fault of a shard that one sidecar sees is heard; one that passes within a minute is not
    interval: 15s
    input_series:
      - { series: 'ringside_shard_setup_error{instance="a",shard="s1"}', values: "1x60" }
      - { series: 'ringside_shard_setup_error{instance="b",shard="s1"}', values: "0x60" }
      - { series: 'ringside_shard_setup_error{instance="a",shard="s2"}', values: "0x53 1x2 0x4" }
      - { series: 'ringside_shard_table_errors{instance="a",shard="s1"}', values: "1x60" }
      - { series: 'ringside_shard_table_errors{instance="b",shard="s1"}', values: "0x60" }
      - { series: 'ringside_shard_table_errors{instance="a",shard="s2"}', values: "0x53 1x2 0x4" }
      - { series: 'ringside_shard_slots_short{instance="a",shard="s1"}', values: "1x60" }
      - { series: 'ringside_shard_slots_short{instance="b",shard="s1"}', values: "0x60" }
      - { series: 'ringside_shard_slots_short{instance="a",shard="s2"}', values: "0x53 1x2 0x4" }
      - { series: 'ringside_cdc_unfollowed_keyspaces{instance="a",shard="s1"}', values: "1x60" }
      - { series: 'ringside_cdc_unfollowed_keyspaces{instance="b",shard="s1"}', values: "0x60" }
      - { series: 'ringside_cdc_unfollowed_keyspaces{instance="a",shard="s2"}', values: "0x53 1x2 0x4" }
    alert_rule_test:
      - eval_time: 14m
        alertname: RingsideShardSetup
        exp_alerts:
          - exp_labels: { severity: critical, shard: s1 }
            exp_annotations:
              summary: "The database, role or dsn of the shard s1 has a fault that will not pass."
              action: >-
                Apply the fix that `ringside status` prints. Typical causes are a missing right and a wrong password.
              runbook: docs/operate/runbook.md#status
      - eval_time: 14m
        alertname: RingsideTableRefused
        exp_alerts:
          - exp_labels: { severity: critical, shard: s1 }
            exp_annotations:
              summary: "A keyspace's table cannot be served on the shard s1."
              action: >-
                The table does not fit its keyspace, often because of a migration. Apply the fix that `ringside status`
                prints.
              runbook: docs/operate/runbook.md#status
      - eval_time: 14m
        alertname: RingsideSlotsShort
        exp_alerts:
          - exp_labels: { severity: warning, shard: s1 }
            exp_annotations:
              summary: "The sidecars outnumber the connection slots of the shard s1."
              action: >-
                A sidecar has found no free connection in the last 30 s. Run `ringside shard set NAME --max-connections
                N`, or put a transaction pooler in front of the shard.
              runbook: docs/operate/runbook.md#requests-are-slow-or-refused
      - eval_time: 14m
        alertname: RingsideKeyspaceNotFollowed
        exp_alerts:
          - exp_labels: { severity: warning, shard: s1 }
            exp_annotations:
              summary: "Changes that others make on the shard s1 are not followed: cached rows may be as old as their ttl."
              action: >-
                Apply the fix that `ringside status` prints, or accept stale reads with `invalidation: off`.
              runbook: docs/operate/runbook.md#direct-writes-show-late
  - name: refused SQL statements count by their share, also when no query is answered
    interval: 15s
    input_series:
      - { series: 'ringside_sql_queries_total{instance="a"}', values: "7x60" }
      - { series: 'ringside_sql_errors_total{instance="a",code="53300"}', values: "0+1x60" }
      - { series: 'ringside_sql_queries_total{instance="b"}', values: "0+10000x60" }
      - { series: 'ringside_sql_errors_total{instance="b",code="53300"}', values: "0+1x60" }
    alert_rule_test:
      - eval_time: 12m
        alertname: RingsideSQLOverloaded
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: a refuses SQL statements because no session is free.
              action: >-
                Run SHOW SERVERS in the database pgbouncer to see which clients hold the connections. If
                ringside_sql_sessions_kept is high, look for session mode, session locks and temporary tables. Otherwise
                shorten the transactions, or run `ringside shard set NAME --max-connections N`.
              runbook: docs/operate/runbook.md#requests-are-slow-or-refused
  - name: one refused statement raises no alert, but one every minute does
    interval: 1m
    input_series:
      - { series: 'ringside_sql_errors_total{code="0A000"}', values: "0x3 1x30 1+1x30" }
    alert_rule_test:
      - { eval_time: 12m, alertname: RingsideSQLRefused, exp_alerts: [] }
      - { eval_time: 20m, alertname: RingsideSQLRefused, exp_alerts: [] }
      - eval_time: 60m
        alertname: RingsideSQLRefused
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "Applications keep sending SQL statements that are refused."
              action: >-
                Run `ringside statements --by errors` to see the statements that got 0A000, each with its reason. Change
                them as the hint in the client's error says. docs/reference/sql.md lists the refusals.
              runbook: docs/operate/runbook.md#requests-are-slow-or-refused
  - name: failed statements count by their share
    interval: 1m
    input_series:
      - { series: 'ringside_sql_statement_duration_seconds_count{route="shard"}', values: "0+1000x40" }
      - { series: 'ringside_sql_statement_errors_total', values: "0+10x20 300+100x19" }
    alert_rule_test:
      - { eval_time: 19m, alertname: RingsideSQLErrors, exp_alerts: [] }
      - eval_time: 39m
        alertname: RingsideSQLErrors
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "10% of the SQL statements fail."
              action: >-
                Run `ringside statements --by errors` to see the statements, and the last SQLSTATE of each.
              runbook: docs/operate/runbook.md#requests-are-slow-or-refused
  - name: a slow route shows beside a busy and fast one
    interval: 1m
    input_series:
      - { series: 'ringside_sql_statement_duration_seconds_bucket{route="shard",le="1"}', values: "0+9000x20" }
      - { series: 'ringside_sql_statement_duration_seconds_bucket{route="shard",le="5"}', values: "0+9000x20" }
      - { series: 'ringside_sql_statement_duration_seconds_bucket{route="shard",le="+Inf"}', values: "0+9000x20" }
      - { series: 'ringside_sql_statement_duration_seconds_bucket{route="gathered",le="1"}', values: "0+5x20" }
      - { series: 'ringside_sql_statement_duration_seconds_bucket{route="gathered",le="5"}', values: "0+10x20" }
      - { series: 'ringside_sql_statement_duration_seconds_bucket{route="gathered",le="+Inf"}', values: "0+10x20" }
    alert_rule_test:
      - { eval_time: 5m, alertname: RingsideSQLSlow, exp_alerts: [] }
      - eval_time: 19m
        alertname: RingsideSQLSlow
        exp_alerts:
          - exp_labels: { severity: warning, route: gathered }
            exp_annotations:
              summary: "One in a hundred SQL statements of the route gathered takes over a second."
              action: >-
                Run `ringside statements` to find the slow statements of that route. If
                ringside_sql_queue_oldest_seconds is high too, they are waiting for connections.
              runbook: docs/operate/runbook.md#requests-are-slow-or-refused
  - name: lasting waits for a session count, short ones do not
    interval: 1m
    input_series:
      - { series: 'ringside_sql_queue_oldest_seconds{instance="a",shard="s1"}', values: "0.5x20" }
      - { series: 'ringside_sql_queue_oldest_seconds{instance="b",shard="s1"}', values: "0x20" }
      - { series: 'ringside_sql_queue_oldest_seconds{instance="a",shard="s2"}', values: "0.01x20" }
    alert_rule_test:
      - eval_time: 15m
        alertname: RingsideSQLWaiting
        exp_alerts:
          - exp_labels: { severity: warning, shard: s1 }
            exp_annotations:
              summary: "SQL clients wait 500ms for a session of the shard s1."
              action: >-
                All of the shard's connections are in use. Run SHOW SERVERS in the database pgbouncer to see which
                clients hold them. Shorten their transactions, or run `ringside shard set NAME --max-connections N`.
              runbook: docs/operate/runbook.md#requests-are-slow-or-refused
  - name: one stale result is enough
    interval: 1m
    input_series:
      - { series: 'ringside_sql_results_stale_total', values: "0x5 1x10" }
    alert_rule_test:
      - { eval_time: 4m, alertname: RingsideStaleResults, exp_alerts: [] }
      - eval_time: 8m
        alertname: RingsideStaleResults
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "Cached results differ from the answers of the shards."
              action: >-
                No write explains the difference. Keep the logs, and report the bug. Then run `ringside flush TABLE`. If
                it recurs, run `ringside table uncache --all --wait`.
              runbook: docs/operate/runbook.md#cached-results-are-in-doubt
  - name: a low hit ratio of results counts only with many misses
    interval: 1m
    input_series:
      - { series: 'ringside_sql_result_hits_total', values: "0+20x60 3200+2000x60" }
      - { series: 'ringside_sql_result_misses_total', values: "0+60x60 9600+6000x60" }
    alert_rule_test:
      - { eval_time: 59m, alertname: RingsideResultHitRatioLow, exp_alerts: [] }
      - eval_time: 119m
        alertname: RingsideResultHitRatioLow
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "Only 25% of the cacheable queries are answered from the cache."
              action: >-
                Run `ringside statements` to see each statement's hits, and the table whose writes keep invalidating it.
                Look for evictions, and for statements that no keyed column can narrow.
              runbook: docs/operate/runbook.md#no-result-is-cached
  - name: commits across shards count by the share that fails
    interval: 1m
    input_series:
      - { series: 'ringside_twophase_commits_total{outcome="committed"}', values: "0+300x50" }
      - { series: 'ringside_twophase_commits_total{outcome="aborted"}', values: "0+1x20 120+100x29" }
    alert_rule_test:
      - { eval_time: 19m, alertname: RingsideTwoPhaseFailures, exp_alerts: [] }
      - eval_time: 49m
        alertname: RingsideTwoPhaseFailures
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "25% of the commits across shards fail."
              action: >-
                The commits are aborted, or their outcome is unknown. Look for a failing shard, deferred constraints,
                serialization failures, or a max_prepared_transactions that is too low.
              runbook: docs/operate/runbook.md#a-shard-fails
  - name: an orphan that two sidecars see raises one alert, unless it is soon finished
    interval: 1m
    input_series:
      - { series: 'ringside_twophase_unresolved{instance="a"}', values: "0 1 0x5 1x10" }
      - { series: 'ringside_twophase_unresolved{instance="b"}', values: "0x7 1x10" }
    alert_rule_test:
      - { eval_time: 2m, alertname: RingsideTwoPhaseUnresolved, exp_alerts: [] }
      - eval_time: 12m
        alertname: RingsideTwoPhaseUnresolved
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "A prepared transaction cannot be finished, and keeps its rows locked."
              action: >-
                Run `ringside status`, which names the transaction and its fix. Usually you must bring back the shard
                that decides the commit.
              runbook: docs/operate/runbook.md#a-prepared-transaction-is-stuck
