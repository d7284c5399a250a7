package balancer

import (
	"fmt"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"ringside/sidecar/admin"
)

type metrics struct {
	acting, hot prometheus.Gauge
	moves       *prometheus.CounterVec
	load        *prometheus.GaugeVec
}

func newMetrics(reg prometheus.Registerer) *metrics {
	with := promauto.With(reg)
	m := &metrics{
		acting: with.NewGauge(prometheus.GaugeOpts{
			Name: "ringside_balancer_acting", Help: "1 while the balancer is on and this sidecar acts for it."}),
		hot: with.NewGauge(prometheus.GaugeOpts{
			Name: "ringside_balancer_hot_keys", Help: "Keys that are too hot for any move to help."}),
		moves: with.NewCounterVec(prometheus.CounterOpts{
			Name: "ringside_balancer_moves_total", Help: "Balancer moves: done, cancelled, failed or refused."}, []string{"outcome"}),
		load: with.NewGaugeVec(prometheus.GaugeOpts{
			Name: "ringside_balancer_load_ratio", Help: "A shard's load in the last round, divided by its share."},
			[]string{"shard"}),
	}
	for _, outcome := range []string{"done", "cancelled", "failed", "refused"} {
		m.moves.WithLabelValues(outcome)
	}
	return m
}

// report logs and counts what a round has changed since before.
func (b *Balancer) report(before memory, f facts) {
	now := &b.policy.memory
	if now.Seen != before.Seen {
		b.metrics.moves.WithLabelValues(string(f.last.state)).Inc()
		b.log.Info("the balancer's move has ended", "move", now.Seen, "state", f.last.state)
	}
	if now.Pause > before.Pause {
		b.log.Warn("the balancer pauses", "why", now.Setback, "for", span(now.Pause))
	}
	for _, spot := range now.Hot {
		if !isAmong(spot, before.Hot) {
			b.log.Warn(spot.What, "shard", spot.Shard, "load", int(spot.Load), "share", int(spot.Share), "cure", spot.Cure)
		}
	}
	b.publish()
	if f.obstacle == "" && len(f.load.Silent) == 0 {
		for _, s := range shardLoads(f.layout, f.load) {
			if s.Share > 0 {
				b.metrics.load.WithLabelValues(s.Name).Set(s.Load / s.Share)
			}
		}
	}
}

// publish shows other goroutines what the policy has found.
func (b *Balancer) publish() {
	b.warnings.Store(new(warningsOf(b.policy.memory)))
	b.metrics.acting.Set(float64(min(b.term, 1)))
	b.metrics.hot.Set(float64(len(b.policy.Hot)))
	b.metrics.load.Reset()
}

// Warnings returns what an operator should know, if this is the sidecar that acts. It does not block.
func (b *Balancer) Warnings() []admin.Problem {
	if warnings := b.warnings.Load(); warnings != nil {
		return *warnings
	}
	return nil
}

func warningsOf(m memory) (all []admin.Problem) {
	for _, spot := range m.Hot {
		all = append(all, spot.Problem())
	}
	if m.Failures > 0 {
		all = append(all, admin.Problem{
			Kind: admin.BalancerFailing, What: "the balancer cannot move rows", Detail: m.Setback,
			Cure: fmt.Sprintf("fix that (see docs/operate/runbook.md#a-move-is-stuck); it tries again in %v, or soon "+
				"after `ringside balancer off` and `on`", span(m.Pause)),
		})
	}
	return all
}
