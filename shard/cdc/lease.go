package cdc

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"

	"ringside/internal/pgcatalog"
)

// report is what the holder of the lease tells the other sidecars, in ringside.watcher.
type report struct {
	Off    bool              `json:"off,omitempty"`
	Reason string            `json:"reason,omitempty"`
	Advice string            `json:"advice,omitempty"`
	Hazard string            `json:"hazard,omitempty"`
	Left   map[string]string `json:"left,omitempty"`
}

var errDeposed = errors.New("another sidecar has taken over the shard's lease")

// neverYield says that the holder of a lease follows, or that no other sidecar would do better.
const neverYield time.Duration = -1

// lease is this sidecar's hold on ringside.watcher. It only keeps the other sidecars from opening sessions. No
// invariant rests on it: the slot admits one reader, and a second watcher would merely flush twice.
type lease struct {
	site   *site
	token  string
	length time.Duration
	report func() report

	mu      sync.Mutex    // held during a renewal, so that an older one cannot overwrite a newer one
	sender  int           // the walsender of this sidecar's stream; 0: none
	yield   time.Duration // how long after its first failure the holder lets another sidecar try
	written string        // the report of the last renewal
}

const renewSQL = `update ringside.watcher set renewed_at = pg_catalog.clock_timestamp(),
	expires_at = pg_catalog.clock_timestamp() + $2::float8 * interval '1 s', sender = $3::int,
	report = $4::text::jsonb` + pgcatalog.CountedReportSQL + `,
	yields_at = case when $5::float8 >= 0
		then coalesce(yields_at, pg_catalog.clock_timestamp() + $5::float8 * interval '1 s') end
where token = $1`

// keep renews the lease, unless a stream keeps it and there is nothing new to report.
func (l *lease) keep(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.renew(ctx, false)
}

// set renews the lease with another sender and yield.
func (l *lease) set(ctx context.Context, sender int, yield time.Duration) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sender, l.yield = sender, yield
	return l.renew(ctx, true)
}

func (l *lease) renew(ctx context.Context, changed bool) error {
	text, err := json.Marshal(l.report())
	if err != nil || !changed && l.sender != 0 && string(text) == l.written {
		return err
	}
	ctx, done := l.site.bounded(ctx)
	defer done()
	tag, err := l.site.conn.Exec(ctx, renewSQL, l.token, l.length.Seconds(), l.sender, string(text), l.yield.Seconds())
	if err != nil {
		return err
	}
	if tag.RowsAffected() == 0 {
		return errDeposed
	}
	l.written = string(text)
	return nil
}

// release lets the next sidecar that polls have the lease.
func (l *lease) release(ctx context.Context) {
	const sql = `update ringside.watcher set expires_at = '-infinity', sender = 0 where token = $1`
	_ = l.site.exec(ctx, sql, l.token) // else it expires
}
