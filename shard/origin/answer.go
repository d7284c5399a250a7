package origin

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgpool"
	"ringside/shard"
	"ringside/shard/internal/pollsql"
)

// pollAnswer is what one poll has found on a shard's primary. It is relayed to the sidecars that do not poll, as JSON.
// So each field must mean the same in all of them, whichever session has asked.
type pollAnswer struct {
	View shard.View

	OutboxRows   int64
	OutboxOldest float64
	OutboxVnodes []int32

	HasIncarnation bool  // see incarnationRow
	Flushed        *bool // likewise

	Probe     string  // the value of the shard's probe; empty if the poll has carried none
	Failover  []byte  // for failoverTracker.note
	HomeStamp *string // for publishedStamp.note

	Catalogs *polledStamps // nil: the poller has none

	Overdue   bool // a two-phase commit is
	Contended bool // a change has LockGlobal, or queues for it
	Signals   pgpool.Signals
}

// askSQL is the poll. It asks also whether a sidecar waits for a connection slot, whether a SQL client does, whether
// a two-phase commit is overdue, for the incarnation, the value of probe and the stamp of the home shard's catalogs,
// and whether LockGlobal is contended. That comes last, since the poll holds the lock from then on.
func (q *poller) askSQL(probe string) string {
	w := q.pool.word
	return `select v.shard, v.epoch, v.phase, v.previous, current_setting('transaction_read_only') = 'on',
o.n, o.oldest, o.vnodes, ` + pgpool.NoneStarvingSQL + `, ` + q.monitor.NoDemandSQL() + `, ` + q.overdue.sql() + `,
` + incarnationSQL(q.hasIncarnation) + `,
coalesce(` + probe + `, ''), ` + w.failover.sql() + `, ` + w.homeCatalog.sql() + `,
` + uncontendedSQL + ` from ringside.view v, ` + outboxSQL
}

// read runs the poll in a session.
func (q *poller) read(ctx context.Context, conn *pgx.Conn, asked time.Time) (pollAnswer, error) {
	p := q.pool
	var a pollAnswer
	var name string
	var v viewRow
	var readOnly, calm, unclaimed, uncontended bool
	var form overdueForm
	err := q.withProbe(conn, func(probe string, args []any) (string, error) {
		err := conn.QueryRow(ctx, q.askSQL(probe), args...).Scan(
			&name, &v.epoch, &v.phase, &v.previous, &readOnly,
			&a.OutboxRows, &a.OutboxOldest, &a.OutboxVnodes,
			&calm, &unclaimed,
			&form, &a.Overdue,
			&a.HasIncarnation, &a.Flushed,
			&a.Probe, &a.Failover, &a.HomeStamp,
			&uncontended)
		return a.Probe, err
	})
	a.View, a.Contended = v.view(), !uncontended
	a.Signals = pgpool.Signals{Starving: !calm, Demand: !unclaimed}
	a.Catalogs = q.gate.stamps()
	q.overdue = form
	p.hasStored.Store(form == storedOverdue)
	if name != p.name {
		a.Failover = nil // another shard's WAL says nothing of this one's
	}
	if conn.IsClosed() {
		p.word.failover.noteLost()
		q.monitor.Lost(conn, err)
	} else {
		p.word.failover.note(a.Failover, asked)
	}
	if inClass(code(err), "42") { // an object or a right is missing
		q.hasIncarnation = false
		p.word.homeCatalog.note(nil)
	}
	switch {
	case errors.Is(err, pgx.ErrNoRows), code(err) == codeUndefinedSchema, code(err) == codeUndefinedTable:
		err = &shard.DownError{Shard: p.name, Err: errNotSetUp}
	case err != nil:
	case name != p.name:
		err = &WrongShardError{Shard: p.name, Holds: name}
	case readOnly:
		err = &shard.DownError{Shard: p.name, Err: errReadOnly}
	}
	return a, err
}

// apply acts on an answer, this sidecar's own or a relayed one. The shard was asked at that time or later.
func (q *poller) apply(a pollAnswer, asked time.Time) {
	p := q.pool
	q.noteIncarnation(incarnationRow{recorded: a.HasIncarnation, flushed: a.Flushed}, a.View, asked)
	p.word.said(p, a.View, asked, outboxRow{rows: a.OutboxRows, oldest: a.OutboxOldest, vnodes: a.OutboxVnodes})
	p.word.homeCatalog.note(a.HomeStamp)
	if c := a.Catalogs; c != nil {
		p.watcher.NotePoll(p.name, c.Stamps, asked.Add(-c.Age))
	}
	if p.overdue != nil {
		p.overdue(p.name, a.Overdue)
	}
}

// applyRelayed is apply for another sidecar's answer, together with what read does for one's own.
func (q *poller) applyRelayed(a pollAnswer, asked time.Time) {
	p := q.pool
	if probe := q.nextProbe(); probe != nil {
		probe.Answer(pollsql.Relayed(a.Probe, time.Since(asked)), nil)
	}
	p.word.failover.note(a.Failover, asked)
	q.apply(a, asked)
	if a.Catalogs != nil {
		q.gate.relayedAt = time.Now()
	}
	if a.Contended {
		p.contendedAt.Store(new(time.Now()))
	}
}
