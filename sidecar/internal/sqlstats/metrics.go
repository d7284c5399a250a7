package sqlstats

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"
)

// collector takes one snapshot for each scrape.
type collector struct{ snapshot func() Snapshot }

// NewCollector returns the metrics ringside_sql_*.
func NewCollector(snapshot func() Snapshot) prometheus.Collector { return collector{snapshot} }

// Describe takes no snapshot: it is called before the endpoint runs. One shard is enough to show every metric.
func (collector) Describe(out chan<- *prometheus.Desc) {
	emit(Snapshot{Shards: []string{""}}, func(m prometheus.Metric) { out <- m.Desc() })
}

func (c collector) Collect(out chan<- prometheus.Metric) {
	emit(c.snapshot(), func(m prometheus.Metric) { out <- m })
}

// metrics receives the series of a snapshot.
type metrics func(prometheus.Metric)

// add sends one series. It is a counter if its name ends in _total, and otherwise a gauge.
func (send metrics) add(name, help string, value float64, labels prometheus.Labels) {
	kind := prometheus.GaugeValue
	if strings.HasSuffix(name, "_total") {
		kind = prometheus.CounterValue
	}
	var names, values []string
	for name, value := range labels { // the library sorts them
		names, values = append(names, name), append(values, value)
	}
	send(prometheus.MustNewConstMetric(prometheus.NewDesc("ringside_sql_"+name, help, names, nil), kind, value, values...))
}

func (send metrics) addStatements(s *Statements) {
	send.add("statement_errors_total", "Statements that ended with an error.", float64(s.Errors), nil)
	send.add("slow_statements_total", "Statements slower than limits.slow_from.", float64(s.Slow), nil)
	send.add("result_saved_seconds_total", "Time that the shards would have spent on result hits.", s.Saved.Seconds(), nil)
	desc := prometheus.NewDesc("ringside_sql_statement_duration_seconds", "Time of a statement, by route.",
		[]string{"route"}, nil)
	for route, latency := range &s.ByRoute {
		buckets, count := map[float64]uint64{}, uint64(0)
		for i, n := range latency.Counts {
			if count += n; i < len(LatencyBounds) {
				buckets[LatencyBounds[i].Seconds()] = count
			}
		}
		send(prometheus.MustNewConstHistogram(desc, count, latency.Sum.Seconds(), buckets, Route(route).String()))
	}
}

func emit(s Snapshot, m metrics) {
	c := s.Total
	clients, _ := s.CountClients()
	count := func(name, help string, n uint64) { m.add(name, help, float64(n), nil) }

	m.add("clients", "Connected SQL clients.", float64(clients), nil)
	m.add("memory_bytes", "Memory that large statements have reserved, out of max_memory.", float64(s.Memory), nil)
	count("clients_refused_total", "Connections refused because max_clients was reached.", c.RefusedClients)
	count("login_failures_total", "Logins with a wrong password or an unknown user.", c.FailedLogins)
	count("received_bytes_total", "Bytes received from SQL clients.", c.Received)
	count("sent_bytes_total", "Bytes sent to SQL clients.", c.Sent)
	count("transactions_total", "Transactions ended.", c.Transactions)
	count("queries_total", "Queries answered.", c.Queries)
	m.add("transaction_seconds_total", "Time spent in transactions.", c.TransactionTime.Seconds(), nil)
	m.add("query_seconds_total", "Time spent in queries.", c.QueryTime.Seconds(), nil)
	m.add("wait_seconds_total", "Time that clients have waited for sessions.", c.WaitTime.Seconds(), nil)
	count("retries_total", "Statements repeated because their keys had moved.", c.Retries)
	count("cancels_total", "Cancel requests.", c.Cancels)
	count("idle_timeouts_total", "Clients that idled in a transaction for too long.", c.IdleTimeouts)
	count("cached_reads_total", "Queries served by sql_reads: cached, both hits and misses.", c.CachedReads)
	count("row_hits_total", "The part of ringside_row_hits_total that SQL queries caused.", c.RowHits)
	count("row_misses_total", "The part of ringside_row_misses_total that SQL queries caused.", c.RowMisses)
	count("result_hits_total", "Queries answered from cached results.", c.ResultHits)
	count("result_near_hits_total", "Queries answered from results in the sidecar's memory; these are hits too.", c.ResultNearHits)
	count("result_misses_total", "Cacheable queries that were looked up, and then ran on the shards.", c.ResultMisses)
	count("result_stored_bytes_total", "Bytes of results that were stored.", c.ResultBytes)
	count("results_verified_total", "Cached results that were compared with the shards' answers.", c.ResultsVerified)
	count("results_stale_total", "Cached results that differed from the shards' answers.", c.ResultsStale)
	count("plan_hits_total", "Statements whose analysis was cached.", c.PlanHits)
	count("plan_misses_total", "Statements that had to be parsed.", c.PlanMisses)
	count("invalidating_commits_total", "Commits that invalidated cached rows.", c.InvalidatingCommits)
	count("writing_commits_total", "Commits of transactions that may have changed rows.", c.WritingCommits)
	count("plain_commits_total", "Writing commits whose writes were all plain, and which the shard checked without PL/pgSQL.", c.PlainCommits)
	count("fenced_statements_total", "Statements that needed no ownership check, since their shard was at rest.",
		c.FencedStatements)
	for code, n := range map[string]uint64{
		"40001": c.Conflicts, "0A000": c.Unsupported, "53300": c.Overloaded, "08007": c.UnknownOutcomes,
	} {
		m.add("errors_total", "Errors 40001, 0A000, 53300 and 08007 sent to clients.", float64(n), prometheus.Labels{"code": code})
	}
	for outcome, n := range c.ReplicaReads {
		m.add("replica_reads_total", "Cacheable queries without a result, under replica_reads: served by a replica, or "+
			"left to the primary as quick, ineligible, unavailable, behind or failed.",
			float64(n), prometheus.Labels{"outcome": ReplicaOutcome(outcome).String()})
	}
	m.addStatements(&c.Statements)
	for _, shard := range s.Shards {
		sum := s.Sum(func(p Pool) bool { return p.Shard == shard })
		gauge := func(name, help string, v float64) { m.add(name, help, v, prometheus.Labels{"shard": shard}) }
		gauge("sessions_in_use", "Sessions that serve a SQL client.", float64(sum.InUse))
		gauge("sessions_kept", "Sessions in use that stay with their client between transactions.", float64(sum.Kept))
		gauge("sessions_idle", "Sessions that are ready for a SQL client.", float64(sum.Idle))
		gauge("queue_waiting", "SQL clients that wait for a session.", float64(sum.Waiting))
		gauge("queue_oldest_seconds", "The longest current wait of a client for a session.", sum.OldestWait.Seconds())
	}
}
