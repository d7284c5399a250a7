package pgwire

import (
	"bytes"
	"slices"
	"unicode/utf8"

	"ringside/internal/rowroute"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan/point"
	"ringside/ring"
	"ringside/shard/keyspace"
)

// This file answers a SELECT by key from the row's cached copy. It does so only for a statement that is a whole
// transaction, so nothing of the client's is uncommitted, and no portal outlives the answer. Until it has the answer it
// consumes no message and writes none, so the caller can always go on to the shard.

// cachedRead is the memory of one such statement.
type cachedRead struct {
	call    point.Call
	binding binding
	keyText []byte
	key     keyspace.Key

	client  *client            // that waits for the row; nil: none does
	done    func(rowroute.Row) // take, bound once
	row     rowroute.Row       // with a copy of the body
	dataRow []byte             // the message; empty if there is no such row
}

func (r *cachedRead) take(row rowroute.Row) {
	r.row = rowroute.Row{Found: row.Found, Err: row.Err, Body: append(r.row.Body[:0], row.Body...)}
	if c := r.client; c != nil {
		r.client = nil
		c.wake()
	}
}

// cachedRead returns the worker's memory for cached reads.
func (w *worker) cachedRead() *cachedRead {
	if w.cached == nil {
		w.cached = &cachedRead{}
		w.cached.done = w.cached.take
	}
	return w.cached
}

// optedIn reports whether a statement may be a SELECT by the key of a keyspace with sql_reads: cached.
func (w *worker) optedIn(st *statement) bool {
	return st.plan != nil && st.plan.Point != nil && slices.ContainsFunc(w.e.deps.Keyspaces.Keyspaces(),
		func(ks *keyspace.Keyspace) bool { return point.Candidate(ks, st.plan.Point) })
}

// mayBeCached reports whether a statement is worth a look by queryCached or executeCached.
func (w *worker) mayBeCached(st *statement) bool {
	return w.c.tx == nil && st.isQuery() && w.optedIn(st)
}

// queryCached answers the only statement of a Query, if it can.
func (w *worker) queryCached(st *statement) (served bool, err error) {
	d, err := w.readCached(st, &noParams, nil)
	if d != nil {
		w.writeColumns(d)
		w.writeCachedRow(0)
	}
	return d != nil, err
}

// executeCached answers the rest of a batch, if it can and that is Bind, perhaps Describe, Execute and Sync. parsed
// says that the present message is the Parse of st, which it then answers too. Otherwise it is the Bind, m.
func (w *worker) executeCached(st *statement, m message, parsed bool) (served bool, err error) {
	b, offset := &w.cachedRead().binding, 0
	if parsed {
		if m, err = w.peek(0); err != nil {
			return false, err
		}
		offset = len(m)
	}
	if m.kind() != msgBind || !b.decode(m) || len(b.portal) > 0 || parsed && len(b.statement) > 0 {
		return false, nil
	}
	end, ok, err := w.peekExecution(offset)
	if !ok {
		return false, err
	}
	d, err := w.readCached(st, &b.params, b.resultFormats)
	if d == nil {
		return false, err
	}
	w.in.read += end.offset
	if parsed {
		w.out.writeEmpty(msgParseComplete)
	}
	if w.out.writeEmpty(msgBindComplete); end.describes {
		w.writeColumns(d)
	}
	w.writeCachedRow(end.limit)
	return true, nil
}

// batchEnd is the messages between a Bind and Sync.
type batchEnd struct {
	describes bool
	limit     uint32 // of Execute
	offset    int    // of the Sync in the unread input
}

// peekExecution reports whether the unread input from offset on runs the unnamed portal once, and ends the batch. It
// may wait, for the reason that peekBind gives.
func (w *worker) peekExecution(offset int) (end batchEnd, ok bool, err error) {
	m, err := w.peek(offset)
	if err == nil && m.kind() == msgDescribe && bytes.Equal(m[headerSize:], []byte{ofPortal, 0}) {
		end.describes, offset = true, offset+len(m)
		m, err = w.peek(offset)
	}
	if err != nil || m.kind() != msgExecute {
		return end, false, err
	}
	body := m.body()
	portal := body.text()
	if end.limit, end.offset = body.uint32(), offset+len(m); !body.whole() || len(portal) > 0 {
		return end, false, nil
	}
	m, err = w.peek(end.offset)
	return end, err == nil && m.kind() == msgSync, err
}

// decideCached returns how to answer a statement from the row of w.cached.key, or why it has to go to the shard. sql is
// the text of the SELECT. It may ask the shard, and fails as the statement would if that cannot be done.
func (w *worker) decideCached(
	st *statement, sql []byte, params *bind.Params, formats []int16,
) (d *point.Description, why string, err error) {
	c, r, t := w.c, w.cachedRead(), w.e.deps.Topology.Current()
	switch hint := st.scanned.Hint; {
	case c.inTransaction():
		return nil, "it is in a transaction", nil
	case c.holds() || c.sessionMode:
		return nil, "the client keeps a session", nil
	case c.shard != "" || hint.Shard != nil || hint.Key != nil:
		return nil, "the client chooses the shard", nil
	case !c.dialect.session.UTF8 || !utf8.Valid(sql):
		return nil, "the encoding is not UTF8", nil
	}
	ks := point.Choose(w.e.deps.Keyspaces.Keyspaces(), st.plan.Point, c.dialect.session.SearchPath,
		func(ks *keyspace.Keyspace) string { return tableOf(t, ks) })
	if ks == nil {
		return nil, "the name does not stand for the keyspace's table", nil
	}
	r.call.Point, r.call.Text, r.call.Params, r.call.Formats = st.plan.Point, &st.scanned, params, formats
	var ok bool
	if r.keyText, ok = r.call.Key(r.keyText[:0], ks); ok {
		ok, _ = w.e.deps.Keyspaces.Match(w.e.hasher, r.keyText, &r.key) // the key is canonical
	}
	if !ok || r.key.Keyspace != ks || t.RowShard(&r.key) == ring.None {
		return nil, "the values are no key of the keyspace, or have an unusual spelling", nil
	}
	known, err := w.description(st, sql, ks, t.Shards[t.RowShard(&r.key)].Name)
	if err != nil {
		return nil, "", err
	}
	if why = r.call.Check(known.Description); why == "" && st.named && st.isQuery() && st.signature != known.signature {
		why = "its columns have changed since it was prepared"
	}
	if why != "" {
		return nil, why, nil
	}
	return known.Description, "", nil
}

// readCached fills w.cached.dataRow. It returns nil if the statement has to go to the shard.
func (w *worker) readCached(st *statement, params *bind.Params, formats []int16) (*point.Description, error) {
	d, _, err := w.decideCached(st, st.sql, params, formats)
	if d == nil {
		return nil, err
	}
	r := w.cached
	r.client = w.c
	w.e.reader.Read(&r.key, r.done)
	for r.client != nil {
		if err := w.interrupted(); err != nil {
			r.client, w.cached = nil, nil // the reader still has it
			return nil, err
		}
		w.suspend()
	}
	ok := r.row.Err == nil
	if r.dataRow = r.dataRow[:0]; ok && r.row.Found {
		r.dataRow, ok = r.call.Row(r.dataRow, d, r.row.Body)
	}
	if !ok {
		return nil, nil
	}
	return d, nil
}

func (w *worker) writeColumns(d *point.Description) {
	w.scratch = w.cached.call.Columns(w.scratch[:0], d)
	w.out.write(w.scratch)
}

// writeCachedRow ends the answer. limit is that of Execute, at which a server stops without looking for more rows.
func (w *worker) writeCachedRow(limit uint32) {
	counts, row := &w.e.counts, w.cached.dataRow
	counts.cachedReads++
	counts.queries++
	counts.transactions++
	counts.transactionTime += w.e.loop.Now().Sub(w.c.requested)
	w.batch.mark.valid = false
	if len(row) == 0 {
		w.out.writeComplete("SELECT 0")
	} else if w.out.write(row); limit == 1 {
		w.out.writeEmpty(msgPortalSuspended)
	} else {
		w.out.writeComplete("SELECT 1")
	}
}

// explainCached adds to the reason of EXPLAIN (ROUTE) whether the cache would answer.
func (w *worker) explainCached(st *statement, params *bind.Params, reason string) (string, error) {
	if !w.optedIn(st) {
		return reason, nil
	}
	d, why, err := w.decideCached(st, st.scanned.Explained(), params, nil)
	if d == nil {
		return reason + "; not from the cache: " + why, err
	}
	return "served from the cache, as " + string(w.cached.keyText), nil
}
