package pgwire

import (
	"slices"
	"unicode/utf8"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/plan/point"
	"ringside/internal/sql/wire"
	"ringside/ring"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/rowroute"
	"ringside/sidecar/pgwire/internal/txn"
)

// This file answers a SELECT by key from the row's cached copy. It does so only for a statement that is a whole
// transaction, so nothing of the client's is uncommitted, and no portal outlives the answer. Until it has the answer it
// consumes no message and writes none, so the caller can always go on to the shard.

// cachedRead answers such statements for one worker.
type cachedRead struct {
	w       *worker
	call    point.Call
	binding wire.Binding
	keyText []byte
	key     keyspace.Key

	client  *client            // that waits for the row; nil: none does
	done    func(rowroute.Row) // take, bound once
	row     rowroute.Row       // with a copy of the body
	columns []byte             // the RowDescription
	dataRow []byte             // the message; empty if there is no such row
}

func (r *cachedRead) take(row rowroute.Row) {
	row.Body = append(r.row.Body[:0], row.Body...)
	r.row = row
	if row.Hit {
		r.w.e.counts.RowHits++
	} else {
		r.w.e.counts.RowMisses++
	}
	if c := r.client; c != nil {
		r.client = nil
		c.Wake()
	}
}

// cachedRead returns the worker's memory for cached reads.
func (w *worker) cachedRead() *cachedRead {
	if w.cached == nil {
		w.cached = &cachedRead{w: w}
		w.cached.done = w.cached.take
	}
	return w.cached
}

// optedIn reports whether a statement may be a SELECT by the key of a keyspace with sql_reads: cached.
func (e *engine) optedIn(st *exec.Statement) bool {
	return st.Plan != nil && st.Plan.Point != nil && slices.ContainsFunc(e.deps.Keyspaces.Keyspaces(),
		func(ks *keyspace.Keyspace) bool { return point.Candidate(ks, st.Plan.Point) })
}

// cachedReadFor returns nil unless a statement is worth a look by query or execute.
func (w *worker) cachedReadFor(st *exec.Statement) *cachedRead {
	if w.c.Current() != nil || !st.Is(plan.Query) || !w.e.optedIn(st) {
		return nil
	}
	return w.cachedRead()
}

// query answers the only statement of a Query, if it can.
func (r *cachedRead) query(st *exec.Statement) (served bool, err error) {
	d, err := r.read(st, &txn.NoParams, nil)
	if d != nil {
		r.writeColumns(d)
		r.writeRow(0)
	}
	return d != nil, err
}

// execute answers the rest of a batch, if it can and that is Bind, perhaps Describe, Execute and Sync. parsed
// says that the present message is the Parse of st, which it then answers too. Otherwise it is the Bind, m.
func (r *cachedRead) execute(st *exec.Statement, m wire.Message, parsed bool) (served bool, err error) {
	w := r.w
	b := &r.binding
	end, ok, err := w.in.peekBatchEnd(m, parsed, b)
	if !ok {
		return false, err
	}
	d, err := r.read(st, &b.Params, b.ResultFormats)
	if d == nil {
		return false, err
	}
	w.in.read += end.offset
	if parsed {
		w.Out.WriteEmpty(wire.ParseComplete)
	}
	if w.Out.WriteEmpty(wire.BindComplete); end.describes {
		r.writeColumns(d)
	}
	r.writeRow(end.limit)
	return true, nil
}

// decide returns how to answer a statement from the row of r.key, or why it has to go to the shard. sql is
// the text of the SELECT. It may ask the shard, and fails as the statement would if that cannot be done.
func (r *cachedRead) decide(
	st *exec.Statement, sql []byte, params *bind.Params, formats []int16,
) (d *point.Description, why string, err error) {
	w, c, t := r.w, r.w.c, r.w.e.deps.Topology.Current()
	switch hint := st.Scanned.Hint; {
	case c.InBlock():
		return nil, "it is in a transaction", nil
	case len(c.Held()) > 0 || c.SessionMode:
		return nil, "the client keeps a session", nil
	case c.Shard != "" || hint.Shard != nil || hint.Key != nil:
		return nil, "the client chooses the shard", nil
	case w.e.cfg.ConsistentReads && !t.HomeOwnsAll(): // neither a load nor a near copy waits for a prepared branch
		return nil, "consistent_reads is on, and several shards have rows", nil
	case !c.Dialect().UTF8 || !utf8.Valid(sql):
		return nil, "the encoding is not UTF8", nil
	}
	ks := point.Choose(w.e.deps.Keyspaces.Keyspaces(), st.Plan.Point, c.Dialect().SearchPath,
		func(ks *keyspace.Keyspace) string { return tableOf(t, ks) })
	if ks == nil {
		return nil, "the name does not stand for the keyspace's table", nil
	}
	r.call.Point = st.Plan.Point
	r.call.Text = &st.Scanned
	r.call.Params = params
	r.call.Formats = formats
	var ok bool
	if r.keyText, ok = r.call.Key(r.keyText[:0], ks); ok {
		ok, _ = w.e.deps.Keyspaces.Match(w.e.hasher, r.keyText, &r.key) // the key is canonical
	}
	if !ok || r.key.Keyspace != ks || t.RowShard(&r.key) == ring.None {
		return nil, "the values are no key of the keyspace, or have an unusual spelling", nil
	}
	known, err := r.description(st, sql, ks, t.Shards[t.RowShard(&r.key)].Name)
	if err != nil {
		return nil, "", err
	}
	why = r.call.Check(known.Description)
	if why == "" && st.Named && st.Is(plan.Query) && st.Signature != known.signature {
		why = "its columns have changed since it was prepared"
	}
	if why != "" {
		return nil, why, nil
	}
	return known.Description, "", nil
}

// read fills r.dataRow. It returns nil if the statement has to go to the shard.
func (r *cachedRead) read(st *exec.Statement, params *bind.Params, formats []int16) (*point.Description, error) {
	d, why, err := r.decide(st, st.SQL, params, formats)
	if d == nil {
		r.w.record.Bypass(why)
		return nil, err
	}
	w := r.w
	r.client = w.c
	w.e.reader.Read(&r.key, r.done)
	for r.client != nil {
		if err := w.c.Task().Interrupted(); err != nil {
			// the reader still has it
			r.client = nil
			w.cached = nil
			return nil, err
		}
		w.c.Task().Suspend()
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

func (r *cachedRead) writeColumns(d *point.Description) {
	r.columns = r.call.Columns(r.columns[:0], d)
	r.w.Out.Write(r.columns)
}

// writeRow ends the answer. limit is that of Execute, at which a server stops without looking for more rows.
func (r *cachedRead) writeRow(limit uint32) {
	w, counts, row := r.w, &r.w.e.counts, r.dataRow
	counts.CachedReads++
	counts.Queries++
	counts.Transactions++
	counts.TransactionTime += w.e.runner.Now().Sub(w.c.requested)
	if r.row.Hit {
		w.record.Hit(min(len(row), 1), 0)
	} else {
		w.record.loaded(min(len(row), 1))
	}
	w.Unmark()
	if len(row) == 0 {
		w.Out.WriteComplete("SELECT 0")
	} else if w.Out.Write(row); limit == 1 {
		w.Out.WriteEmpty(wire.PortalSuspended)
	} else {
		w.Out.WriteComplete("SELECT 1")
	}
}

// fromRow begins the reason of EXPLAIN (ROUTE) for a statement that a cached row answers.
const fromRow = "served from the cache, as "

// explainCached adds to the reason of EXPLAIN (ROUTE) whether the cache would answer.
func (w *worker) explainCached(st *exec.Statement, params *bind.Params, reason string) (string, error) {
	if !w.e.optedIn(st) {
		return reason, nil
	}
	d, why, err := w.cachedRead().decide(st, st.Scanned.Explained(), params, nil)
	if d == nil {
		return reason + "; not from the cache: " + why, err
	}
	return fromRow + string(w.cached.keyText), nil
}
