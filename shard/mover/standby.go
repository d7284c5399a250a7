package mover

import (
	"context"
	"fmt"
	"slices"
)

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
