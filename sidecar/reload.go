package sidecar

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"ringside/shard/keyspace"
	"ringside/sidecar/config"
	"ringside/sidecar/internal/peers"
	"ringside/sidecar/internal/reconcile"
)

// reloadMetrics tell how the last reload ended: whoever asked for it, by a signal, gets no answer. The start counts as one that went well.
type reloadMetrics struct {
	successful, successAt prometheus.Gauge
	last                  atomic.Pointer[error]
}

func newReloadMetrics(reg prometheus.Registerer) *reloadMetrics {
	m := &reloadMetrics{
		successful: prometheus.NewGauge(prometheus.GaugeOpts{Name: "ringside_config_last_reload_successful",
			Help: "1 if the last reload succeeded, 0 if it was rejected or incomplete."}),
		successAt: prometheus.NewGauge(prometheus.GaugeOpts{Name: "ringside_config_last_reload_success_timestamp_seconds",
			Help: "Unix time at which the configuration was last applied."}),
	}
	reg.MustRegister(m.successful, m.successAt)
	m.note(nil)
	return m
}

func (m *reloadMetrics) note(err error) {
	m.last.Store(&err)
	if err != nil {
		m.successful.Set(0)
		return
	}
	m.successful.Set(1)
	m.successAt.SetToCurrentTime()
}

// lastError returns why the last reload failed, or nil.
func (m *reloadMetrics) lastError() error { return *m.last.Load() }

// Reload reads a configuration, takes over what can be changed while the sidecar runs, and returns the configuration and the paths of what was changed: see
// config.Config.Changed. No client is disconnected. All of it or nothing is taken over; the error, which may be that of read, names what stands in the way, and where. The metrics
// tell how it ended. Any goroutine; one call at a time.
func (s *Sidecar) Reload(ctx context.Context, read func() (*config.Config, error)) (*config.Config, []string, error) {
	next, err := read()
	var changed []string
	if err == nil {
		changed, err = s.takeOver(ctx, next)
	}
	if err == nil && s.postgres != nil {
		s.postgres.RenewSessions()
	}
	s.reloads.note(err)
	return next, changed, err
}

func (s *Sidecar) takeOver(ctx context.Context, next *config.Config) ([]string, error) {
	before, cluster := s.loaded.current(), s.clusterServers()
	changed, err := before.ChangedIn(cluster, next)
	if err != nil || len(changed) == 0 {
		return nil, err
	}
	access := s.loaded.access.Load()
	if slices.ContainsFunc(changed, func(path string) bool { return strings.HasPrefix(path, "caches") }) {
		if access, err = access.Reloaded(next, cluster.Caches); err != nil {
			return nil, err
		}
	}
	known := s.cfg.Set()
	var added []*keyspace.Keyspace
	for _, ks := range next.Set().Keyspaces() {
		if was := known.ByName(ks.Name); was == nil || was.Home != ks.Home {
			added = append(added, ks)
		}
	}
	if err := s.starter.CheckTables(ctx, next, added); err != nil {
		return nil, err
	}
	if _, err := peers.DecodeKeys(next.Gossip.Keys); err != nil {
		return nil, next.At("gossip.keys", err)
	}
	if err := s.proxy.SetLimits(proxyConfig(next, s.version)); err != nil {
		return nil, next.At("limits", err)
	}
	// From here on nothing fails but what was looked at above.
	if s.postgres != nil {
		s.postgres.Reload(postgresConfig(next))
	}
	s.prober.SetDownAfter(reconcile.DownAfter(next.Limits))
	if len(added) > 0 {
		// First whoever follows the changes of others: until they know the new ones, rows of the shards are cached for a moment only.
		s.follower.SetKeyspaces(next.Set().Keyspaces())
	}
	known.Replace(next.Set())
	s.peers.SetKeyspaces(next.Set().Keyspaces())
	s.loaded.store(next, access)
	s.applyShards(nil)
	s.starter.RefreshProblems(ctx, added)
	if s.postgres != nil {
		s.supplier.Now(ctx) // for new users and keyspaces
	}
	if slices.ContainsFunc(changed, func(path string) bool { return strings.HasPrefix(path, "postgres.cached_tables") }) {
		s.log.Info("postgres.cached_tables counts only in a new cluster: use `ringside table cache` and `table uncache`")
	}
	if !slices.Equal(before.Gossip.Keys, next.Gossip.Keys) {
		if err := s.SetGossipKeys(next.Gossip.Keys); err != nil {
			return changed, fmt.Errorf("this affects only gossip.keys; the other changes were applied: %w", err)
		}
	}
	return changed, nil
}

// clusterServers returns the servers that this sidecar connects to. Before its first topology those are the file's.
func (s *Sidecar) clusterServers() config.Servers {
	t := s.topology.Current()
	if t == nil {
		return s.cfg.Servers()
	}
	var servers config.Servers
	for _, c := range t.Caches {
		servers.Caches = append(servers.Caches, c.Name)
	}
	for _, sh := range t.Shards {
		servers.Shards = append(servers.Shards, sh.Name)
	}
	return servers
}
