package failover

import (
	"context"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/wait"
	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

const (
	monitorInterval = time.Second
	recordTimeout   = 2 * time.Second
)

// Monitor acts on what the fleet's polls have found. It sends no statement while all is well.
type Monitor struct {
	Fleet    *origin.Fleet
	Topology *topology.Holder
	// Sequences, unless nil, are raised without waiting for a draw: triggers and direct writers use them unchecked.
	Sequences *Sequences
	Log       *slog.Logger
}

// Run works until ctx ends.
func (m *Monitor) Run(ctx context.Context) error {
	ticker := wait.NewTicker(monitorInterval)
	defer ticker.Stop()
	recordedLosses := map[string]int{} // by shard
	for wait.Tick(ctx, ticker.C) {
		t := m.Topology.Current()
		if t == nil || len(t.Shards) < 2 {
			continue
		}
		if m.Sequences != nil && m.Fleet.FailoverState(t.Home()).SequencesBehind {
			m.Sequences.request()
		}
		for _, sh := range t.Shards {
			state := m.Fleet.FailoverState(sh.Name)
			lost := state.Losses > recordedLosses[sh.Name]
			changed := lost || state.Timeline != state.Recorded
			if !changed || state.Timeline == 0 || m.Fleet.Down(sh.Name) != nil {
				continue
			}
			if err := m.record(ctx, sh.Name, state.Timeline, lost); err != nil {
				m.Log.Debug("a new timeline is not recorded yet", "shard", sh.Name, "error", err)
				continue
			}
			recordedLosses[sh.Name] = state.Losses
			m.Log.Warn("shard is on a new timeline", "shard", sh.Name, "timeline", state.Timeline, "lost_wal", lost)
		}
	}
	return nil
}

// record keeps an earlier loss that no operator has cleared. A timeline that was not known before is no failover.
func (m *Monitor) record(ctx context.Context, name string, timeline int64, lost bool) error {
	return m.Fleet.Maintain(ctx, name, recordTimeout, func(ctx context.Context, tx pgx.Tx) error {
		_, err := tx.Exec(ctx, `insert into ringside.wal_timeline as t (timeline) values ($1::int8) on conflict (one) do update
set timeline = $1::int8, changed_at = case when t.timeline <> 0 or $2::bool then now() end,
	lost = $2::bool or t.lost and t.changed_at is not null
where t.timeline <> $1::int8 or $2::bool`, timeline, lost)
		return err
	})
}
