package cdc

import (
	"context"
	"maps"
	"slices"

	"ringside/internal/pgcatalog/fetch"
)

// Why cached rows are flushed when a fingerprint differs.
const (
	whyMigrated = "the definition or the storage of the table has changed"
	whyPromoted = "the server is on another timeline, as after a promotion, and may lack the last commits"
)

// fingerprints say what cached rows were read from: by keyspace its table, and under allKeyspaces the timeline.
type fingerprints map[string]string

// differing returns the keys, ascending, for which now has another value. Pure.
func (f fingerprints) differing(now fingerprints) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(now)), func(key string) bool { return f[key] == now[key] })
}

// loadFingerprints returns what the shard has stored. What has no fingerprint yet gets the present one without a flush,
// before the shard can count as followed or Off: until then rows are cached only briefly.
func (t *term) loadFingerprints(ctx context.Context) (fingerprints, error) {
	v, err := t.site.survey(ctx, t.cfg.Keyspaces)
	if err != nil {
		return nil, err
	}
	stored, err := t.site.storedFingerprints(ctx)
	if err != nil {
		return nil, err
	}
	for key, value := range v.fingerprints {
		if _, known := stored[key]; !known {
			if err := t.site.storeFingerprint(ctx, key, value); err != nil {
				return nil, err
			}
			stored[key] = value
		}
	}
	t.toCompare.put(v)
	return stored, nil
}

// flushMigrated flushes what each survey shows to have changed. The new fingerprint is stored after the flush, so the
// next holder of the lease repeats a flush that was cut short.
func (t *term) flushMigrated(ctx context.Context, stored fingerprints) error {
	for {
		var now fingerprints
		select {
		case <-ctx.Done():
			return ctx.Err()
		case v := <-t.toCompare:
			now = v.fingerprints
		}
		changed, why := stored.differing(now), whyMigrated
		if slices.Contains(changed, allKeyspaces) {
			why = whyPromoted
		}
		if err := t.flush(ctx, changed, why); err != nil {
			return err
		}
		for _, key := range changed {
			if err := t.site.storeFingerprint(ctx, key, now[key]); err != nil {
				return err
			}
			stored[key] = now[key]
		}
	}
}

func (s *site) storedFingerprints(ctx context.Context) (fingerprints, error) {
	ctx, done := s.bounded(ctx)
	defer done()
	rows, _ := s.conn.Query(ctx, `select keyspace, value from ringside.fingerprint`)
	return fetch.Pairs[string, string](rows)
}

func (s *site) storeFingerprint(ctx context.Context, key, value string) error {
	return s.exec(ctx, `insert into ringside.fingerprint (keyspace, value) values ($1, $2)
on conflict (keyspace) do update set value = excluded.value`, key, value)
}

// readTimeline returns the timeline that the server writes, which cannot change while a session lasts. It is "" where
// the server will not tell, as Aurora, whose failovers lose no commits.
func (s *site) readTimeline(ctx context.Context) (string, error) {
	var timeline string
	const sql = `select pg_catalog.left(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_lsn()), 8)`
	err := s.conn.QueryRow(ctx, sql).Scan(&timeline)
	if code(err) != "" && !s.conn.IsClosed() && code(err) != codeCanceled {
		return "", nil
	}
	return timeline, err
}
