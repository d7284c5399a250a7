package mover

import (
	"context"
	"fmt"

	"ringside/internal/pgpool"
)

// position returns the position in the log that a function such as pg_current_wal_lsn tells. ok is false on a server
// that refuses them, as some managed services do.
func (s *side) position(ctx context.Context, function string) (lsn int64, ok bool, err error) {
	if s.noLSN {
		return 0, false, nil
	}
	err = s.conn.QueryRow(ctx, `select (pg_catalog.`+function+`() - '0/0')::bigint`).Scan(&lsn)
	s.noLSN = pgpool.IsWithheld(err)
	if s.noLSN {
		return 0, false, nil
	}
	return lsn, err == nil, s.blame(err)
}

// lagging names a connected standby of the shard that is further behind than Config.LagLimit; empty: there is none.
// Where the server does not tell the end of its log, what it has sent stands in for that.
func (t *throttle) lagging(ctx context.Context, s *side) (why string, err error) {
	all, _, err := t.standbys.List(ctx, s.conn, "shard "+s.shard)
	if err != nil || len(all) == 0 {
		return "", s.blame(err)
	}
	end, _, err := s.position(ctx, "pg_current_wal_flush_lsn")
	for _, x := range all {
		end = max(end, x.Sent)
	}
	for _, x := range all {
		if lag := end - x.Flushed; x.Connected && x.Flushed > 0 && lag > t.cfg.LagLimit {
			return fmt.Sprintf("standby %s of shard %s lags by %s: if it does not catch up, repair or remove it",
				x.Name, s.shard, size(lag)), err
		}
	}
	return "", err
}
