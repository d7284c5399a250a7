package origin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/failpoint"
	"ringside/internal/pgpool"
	"ringside/shard"
	"ringside/shard/keyspace"
)

// Row is a shard's answer for one key.
type Row struct {
	Found bool
	Body  []byte // row_to_json of the row, byte for byte as the shard wrote it; nil unless Found
	// Err says that nothing is known of the row. It wraps shard.ErrNotOwner when this shard may not answer for the
	// key's vnode, and is a *shard.BadRowError when this row cannot be read although others can.
	Err error
	// Uncacheable says that writers of the row do not invalidate it under this key, so the answer must not be cached.
	Uncacheable bool
}

// Load reads the rows of keys, all of one keyspace and believed to be on the named shard, in one statement: the shard's view, the
// ownership of each vnode and the rows are of one snapshot, of the primary or a replica, that has all which was committed before the call.
// Calls that wait for the shard at the same time share a statement.
// The answer has one Row for each key, in the order of keys.
//
// A cancelled ctx ends the wait only. Errors: shard.ErrOverloaded, shard.ErrLocked, shard.ErrCatalogsUnread,
// *shard.DownError, ctx's own, and *shard.BadRowError for what will not pass by waiting, such as a missing table
// or right.
func (f *Fleet) Load(ctx context.Context, name string, ks *keyspace.Keyspace, keys []keyspace.Key) ([]Row, shard.View, error) {
	p, err := f.pool(name)
	if err != nil || len(keys) == 0 {
		return nil, shard.View{}, err
	}
	if err := p.sessions.Refusal(); err != nil {
		return nil, shard.View{}, err
	}
	var rows []Row
	var view shard.View
	err = afterReadings(ctx, p.cfg.LoadTimeout/2, func() (err error) {
		rows, view, err = p.batcher(ks).load(ctx, keys)
		return err
	})
	f.restrict(p, ks, keys, rows)
	return rows, view, err
}

// LoadSpare is Load, by the primary, for work that nobody waits for: it is refused with shard.ErrOverloaded at once while requests wait or have more than half of the sessions.
func (f *Fleet) LoadSpare(ctx context.Context, name string, ks *keyspace.Keyspace, keys []keyspace.Key) ([]Row, shard.View, error) {
	p, err := f.pool(name)
	if err != nil || len(keys) == 0 {
		return nil, shard.View{}, err
	}
	if n, _ := p.queuedLoads(time.Now()); n > 0 {
		return nil, shard.View{}, p.sessions.ShedBackground()
	}
	rows, view, err := p.loadNow(ctx, pgpool.Background, ks, keys, func() {})
	f.restrict(p, ks, keys, rows)
	return rows, view, err
}

// loadNow is one statement of one or more calls of Load. ctx bounds the wait for a session; sent is called when there is one.
func (p *pool) loadNow(ctx context.Context, c pgpool.Class, ks *keyspace.Keyspace, keys []keyspace.Key, sent func()) ([]Row, shard.View, error) {
	keyed := p.keyed.Load()
	rows, view, asunder, err := p.loadOnce(ctx, c, ks, keys, keyed, sent)
	if err != nil || keyed || !asunder {
		return rows, view, err
	}
	// The word of some vnodes is not enough. It seldom is not, so the plain statement does not ask for more.
	again, view, asunder, err := p.loadOnce(context.WithoutCancel(ctx), c, ks, keys, true, sent)
	if err == nil && asunder {
		p.keyed.Store(true) // a shard that has to do with overrides will have again
	}
	return again, view, err
}

// loadOnce is one statement: keyed looks at overrides too. asunder says that it makes a difference: of the answer to a plain statement that it
// may, of a keyed one that it does.
func (p *pool) loadOnce(ctx context.Context, c pgpool.Class, ks *keyspace.Keyspace, keys []keyspace.Key, keyed bool, sent func()) (_ []Row, _ shard.View, asunder bool, _ error) {
	var got loaded
	once := func(ctx context.Context, conn *pgx.Conn) (err error) {
		failpoint.At(failpoint.Querying)
		asked := time.Now()
		got, err = p.query(ctx, conn, ks, keys, keyed)
		since(p.timings.load, asked)
		switch {
		case err != nil:
			return err
		case got.standby:
			return &shard.DownError{Shard: p.name, Err: errReadOnly}
		case got.unasked:
		case !got.isSetUp:
			return &shard.DownError{Shard: p.name, Err: errNotSetUp}
		case got.withholds:
			p.word.mentioned(p, got.view, asked)
		default:
			p.word.said(p, got.view, asked, outboxRow{})
		}
		return nil
	}
	var first error
	err := p.run(ctx, c, func(ctx context.Context, conn *pgx.Conn) error {
		sent()
		first = once(ctx, conn)
		return first
	})
	if lostOnce(first) {
		// The connection had died in the pool, or led to a standby by now; the pool is empty. Reading twice is harmless. The wait for a session was over before.
		err = p.run(context.WithoutCancel(ctx), c, once)
	}
	if err != nil {
		return nil, shard.View{}, false, err
	}
	p.summary.heard(got.unsummarized)
	return got.rows, got.view, got.asunder, nil
}

// query loads rows on a session, by the table as it is. An error that will not pass becomes a *shard.BadRowError.
func (p *pool) query(
	ctx context.Context, conn *pgx.Conn, ks *keyspace.Keyspace, keys []keyspace.Key, keyed bool,
) (loaded, error) {
	var former *table
	for rebuilds := 0; ; rebuilds++ {
		t, err := p.table(ctx, conn, ks.Table, former != nil)
		if err != nil {
			return loaded{}, err
		}
		got, err := p.queryApart(ctx, conn, t, ks, keys, keyed)
		settled := rebuilds == mostRebuilds || former != nil && former.stamp == t.stamp
		lacking := p.requireValueColumn(t, ks, got.rows)
		_, described := t.columns[ks.Value]
		if outdated := isOutdated(err) || got.hides && !t.secured || lacking && described; outdated && !settled {
			former = t
			continue
		}
		if pg := p.lasting(t, err); pg != nil {
			err = p.serverRefusal(t, pg)
		}
		return got, err
	}
}

// requireValueColumn refuses the rows that lack the one column of their keyspace, which would read as nil, and reports
// whether there were any.
func (p *pool) requireValueColumn(t *table, ks *keyspace.Keyspace, rows []Row) (lacking bool) {
	if ks.Value == keyspace.WholeRow {
		return false
	}
	for i := range rows {
		if rows[i].Found && keyspace.LacksColumn(rows[i].Body, ks.Value) {
			rows[i], lacking = Row{Err: p.refusal(t, reasonNoColumn(ks.Value))}, true
		}
	}
	return lacking
}

// runLoad runs the statement of a load, and cleans the session if a view or a policy may have left state there.
func (p *pool) runLoad(
	ctx context.Context, conn *pgx.Conn, t *table, q query, keys []keyspace.Key, keyed bool,
) (loaded, error) {
	if err := p.inheritForLoad(ctx, conn, t); err != nil {
		return loaded{}, err
	}
	if p.loadLeavesState(t) {
		if _, err := conn.Exec(ctx, beginSQL); err != nil { // so that a transaction pooler keeps the session
			return loaded{}, err
		}
		defer rollbackAndClean(conn)
	}
	var got loaded
	var batch pgx.Batch
	left := p.queueWait(&batch, stripesOf(keys...))
	batch.Queue(q.sql, q.args...).Query(func(result pgx.Rows) (err error) {
		got, err = p.scanLoad(result, t, keys, keyed)
		return err
	})
	err := conn.SendBatch(ctx, &batch).Close()
	p.refusePrepared(got.rows, keys, *left)
	return got, err
}

// queryApart sends the statement. A key that the database's encoding cannot hold, or a row that is not UTF-8, fails it
// for all keys, which may be those of many clients. So it is then sent for each half of them, until that key is alone.
func (p *pool) queryApart(
	ctx context.Context, conn *pgx.Conn, t *table, ks *keyspace.Keyspace, keys []keyspace.Key, keyed bool,
) (loaded, error) {
	sql, args, err := p.loadStatement(t, ks, keys, keyed)
	if err != nil {
		return loaded{}, err
	}
	got, err := p.runLoad(ctx, conn, t, query{sql, args}, keys, keyed)
	if !isEncodingError(err) {
		return got, err
	}
	if len(keys) == 1 {
		pg, _ := errors.AsType[*pgconn.PgError](err)
		reason := "the key or the row does not fit both UTF-8 and the database's encoding: " + pg.Message
		return loaded{rows: []Row{{Err: p.refusal(t, reason)}}, unasked: true}, nil
	}
	first, err := p.queryApart(ctx, conn, t, ks, keys[:len(keys)/2], keyed)
	if err != nil {
		return loaded{}, err
	}
	second, err := p.queryApart(ctx, conn, t, ks, keys[len(keys)/2:], keyed)
	if err != nil {
		return loaded{}, err
	}
	return first.join(second), nil
}

func isEncodingError(err error) bool {
	return code(err) == codeBadBytes || code(err) == codeUntranslatable
}

// loaded is the answer to a loadStatement.
type loaded struct {
	rows      []Row
	view      shard.View
	isSetUp   bool // the database is that shard's
	standby   bool
	withholds bool // the shard withholds rows
	asunder   bool // see loadOnce

	hides   bool // row security may hide rows
	unasked bool // every row has failed, so the shard has said nothing of itself

	unsummarized bool // the summary of owners is void, and should be made anew
}

// join appends the answer of a later statement on the same session. An answer has one view, so if the view has changed
// in between, the earlier rows are given up, and their readers try again.
func (l loaded) join(later loaded) loaded {
	if later.unasked {
		l.rows = append(l.rows, later.rows...)
		return l
	}
	if !l.unasked && l.view != later.view {
		for i := range l.rows {
			l.rows[i] = Row{Err: fmt.Errorf("its view has changed during the load: %w", shard.ErrNotOwner)}
		}
	}
	later.rows = append(l.rows, later.rows...)
	later.asunder, later.hides = l.asunder || later.asunder, l.hides || later.hides
	later.withholds = l.withholds || later.withholds
	return later
}

// scanLoad reads the answer of the shard, or of a replica of it.
func (p *pool) scanLoad(result pgx.Rows, t *table, keys []keyspace.Key, keyed bool) (loaded, error) {
	got := loaded{rows: make([]Row, len(keys))}
	var v viewRow
	var own, overrides bool
	var place int64
	var state, to *string
	var body []byte
	n := 0
	// What comes with each row of many is scanned without an allocation but the body's.
	into := []any{&v.epoch, &v.phase, &v.previous, &got.isSetUp, &got.standby, &got.withholds, &got.hides, &got.unsummarized}
	common := len(into)
	into = append(into, &place, &body, &own)
	if keyed {
		into = append(into, &overrides, &state, &to)
	}
	_, err := pgx.ForEachRow(result, into, func() error {
		if place < 1 || place > int64(len(keys)) {
			return fmt.Errorf("the shard answered for key %d of %d", place, len(keys))
		}
		n++
		clear(into[:common]) // the same in all rows: pgx skips them from now on
		own = own || keys[place-1].Home
		switch {
		case own:
			got.rows[place-1] = Row{Found: body != nil, Body: body}
		case keyed:
			got.rows[place-1] = answer(p.name, keys[place-1].ShardVnode, state, to, body)
		}
		if row := &got.rows[place-1]; got.hides && !row.Found && row.Err == nil {
			row.Err = p.refusal(t, reasonHidden)
		}
		got.asunder = got.asunder || overrides || !keyed && !own
		return nil
	})
	if err != nil {
		return loaded{}, err
	}
	if n < len(keys) {
		return loaded{}, fmt.Errorf("the shard answered for %d of %d keys", n, len(keys))
	}
	got.view = v.view()
	return got, nil
}

// answer decides what a shard may say of one row. An owned vnode is read, and a frozen one, which takes no writes until it is closed; in
// every other state the row here is older or newer than the truth, or nothing.
func answer(name string, vnode uint16, state, to *string, body []byte) Row {
	if state == nil {
		return Row{Err: fmt.Errorf("shard %s: vnode %d was never its own: %w", name, vnode, shard.ErrNotOwner)}
	}
	switch *state {
	case "owned", "frozen":
		return Row{Found: body != nil, Body: body}
	}
	e := &shard.ElsewhereError{Shard: name, CutOver: *state == "closed", Err: fmt.Errorf("vnode %d is %s: %w", vnode, *state, shard.ErrNotOwner)}
	if to != nil {
		e.To = *to
	}
	return Row{Err: e}
}
