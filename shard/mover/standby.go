package mover

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
)

// standby is a physical standby that streams from a shard. What it has flushed survives its promotion, which replays
// all of that first, so a standby that replays late on purpose holds nothing up.
type standby struct {
	Name          string
	Sent, Flushed int64
}

// standbysSQL leaves out logical replication and log archivers. Without pg_monitor a role sees no standby.
const standbysSQL = `select format('%s (%s, process %s)',
		r.application_name, coalesce(host(r.client_addr), 'local'), r.pid),
	(r.sent_lsn - '0/0')::bigint, (r.flush_lsn - '0/0')::bigint
from pg_catalog.pg_stat_replication r
where r.state = 'streaming' and r.sent_lsn is not null and r.flush_lsn is not null and r.replay_lsn is not null
	and not exists (select from pg_catalog.pg_replication_slots l where l.active_pid = r.pid
		and l.slot_type = 'logical')
order by 3`

// standbys lists those of the shard, the one that is furthest behind first.
func (s *side) standbys(ctx context.Context) ([]standby, error) {
	rows, err := s.conn.Query(ctx, standbysSQL)
	var all []standby
	if err == nil {
		all, err = pgx.CollectRows(rows, pgx.RowToStructByPos[standby])
	}
	if unsupported(err) {
		return nil, nil
	}
	return all, s.blame(err)
}

// position returns the position in the log that a function such as pg_current_wal_lsn tells. ok is false on a server
// that refuses them, as some managed services do.
func (s *side) position(ctx context.Context, function string) (lsn int64, ok bool, err error) {
	if s.noLSN {
		return 0, false, nil
	}
	err = s.conn.QueryRow(ctx, `select (pg_catalog.`+function+`() - '0/0')::bigint`).Scan(&lsn)
	if s.noLSN = unsupported(err); s.noLSN {
		return 0, false, nil
	}
	return lsn, err == nil, s.blame(err)
}

// unsupported reports whether the server, or its configuration, does not offer this role what was asked for.
func unsupported(err error) bool {
	return slices.Contains([]string{"0A000", "55000", "42501"}, code(err))
}

// slowest returns the standby that is furthest behind, and the end of the shard's log; ok is false without standbys.
// Where the server does not tell that end, what it has sent stands in for it.
func (s *side) slowest(ctx context.Context) (last standby, end int64, ok bool, err error) {
	all, err := s.standbys(ctx)
	if err != nil || len(all) == 0 {
		return standby{}, 0, false, err
	}
	end, _, err = s.position(ctx, "pg_current_wal_flush_lsn")
	for _, x := range all {
		end = max(end, x.Sent)
	}
	return all[0], end, true, err
}

// awaitStandbys waits until standbys of the source that might be promoted know that it is frozen. Else one of them
// could take writes after the commit.
func (p *part) awaitStandbys(ctx context.Context) error {
	last, frozenAt, ok, err := p.from.slowest(ctx)
	for ok && err == nil && last.Flushed < frozenAt {
		if p.late() {
			return &putOff{fmt.Sprintf("standby %s of shard %s did not flush the log within %v, "+
				"and is %d bytes behind: repair or disconnect that standby", last.Name, p.spec.From, p.cfg.Block, frozenAt-last.Flushed)}
		}
		if err = sleep(ctx, 5*time.Millisecond); err == nil {
			last, _, ok, err = p.from.slowest(ctx)
		}
	}
	return err
}
