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
// transaction, so the client has no uncommitted change, and no portal outlives the answer. The code consumes no message
// and writes none until it has the answer, so the caller can always send the statement to the shard instead.

// cachedRead answers a SELECT by key from the row cache, for one worker. Its memory is reused from statement to
// statement.
type cachedRead struct {
	// w is the worker that owns this cachedRead: the coroutine that reads the client's messages and answers them.
	w *worker
	// call is the SELECT being answered, with its parameters and result formats. It derives the row's key, and encodes
	// the answer.
	call point.Call
	// binding is the decoded Bind message of the SELECT being answered.
	binding wire.Binding
	// keyText is the key of the wanted row, as a Redis client would write it.
	keyText []byte
	// key is keyText parsed and hashed, which tells the row's keyspace, cache server and shard.
	key keyspace.Key

	// client is the client that is waiting for the row. It is nil if no read is under way.
	client *client
	// done is the callback for Reader.Read. It is the method value of take, which is made once so that a read does not
	// allocate it.
	done func(rowroute.Row)
	// row is the outcome of the last read, with its own copy of the row's body.
	row rowroute.Row
	// columns is the buffer for the answer's RowDescription message.
	columns []byte
	// dataRow is the answer's DataRow message. It is empty if no row has the key.
	dataRow []byte
}

// take receives the row from the Reader. It copies the row into r.row, counts the hit or miss, and wakes the waiting
// client.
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

// cachedRead returns the worker's helper for answering a SELECT by key from a cached row, and makes it at the first
// call.
func (w *worker) cachedRead() *cachedRead {
	if w.cached == nil {
		w.cached = &cachedRead{w: w}
		w.cached.done = w.cached.take
	}
	return w.cached
}

// optedIn reports whether st may be a SELECT of one row by its key, from a table whose cached rows are configured to
// answer SQL (sql_reads: cached). It is a cheap first test, and cachedRead.decide makes the full one.
func (e *engine) optedIn(st *exec.Statement) bool {
	return st.Plan != nil && st.Plan.Point != nil && slices.ContainsFunc(e.deps.Keyspaces.Keyspaces(),
		func(ks *keyspace.Keyspace) bool { return point.Candidate(ks, st.Plan.Point) })
}

// cachedReadFor returns the worker's helper for answering from the row cache, if that might answer st, and otherwise
// nil. No transaction may be under way, and st must look like a SELECT of one row by its key, from a table that is
// configured with sql_reads: cached.
func (w *worker) cachedReadFor(st *exec.Statement) *cachedRead {
	if w.c.Current() != nil || !st.Is(plan.Query) || !w.e.optedIn(st) {
		return nil
	}
	return w.cachedRead()
}

// query answers st, the only statement of a Query, from the row cache, which loads a missing row from its shard. served
// is false if the caller has to run st as usual.
func (r *cachedRead) query(st *exec.Statement) (served bool, err error) {
	d, err := r.read(st, &txn.NoParams, nil)
	if d != nil {
		r.writeColumns(d)
		r.writeRow(0)
	}
	return d != nil, err
}

// execute answers the client's messages up to Sync from the row cache, if they are Bind, perhaps Describe, Execute and
// Sync. It leaves the Sync unread. served is false if st has to go to the shard.
//
// If parsed is true, the present message m is the Parse of st, which execute answers too. Otherwise m is the Bind.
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

// decide determines whether the row cache can answer st. If so, it sets r.call, r.keyText and r.key, and returns the
// shard's description of the statement's columns, by which to encode the row. Otherwise d is nil, and why is the
// reason. sql is the text of the SELECT, without any EXPLAIN. params and formats are the parameters and the result
// formats of its Bind.
//
// decide may have to ask the shard for the description. If the shard cannot be asked, decide fails as the statement
// would.
func (r *cachedRead) decide(
	st *exec.Statement, sql []byte, params *bind.Params, formats []int16,
) (d *point.Description, why string, err error) {
	w := r.w
	c := w.c
	t := w.e.deps.Topology.Current()
	switch hint := st.Scanned.Hint; {
	case c.InBlock():
		return nil, "it is in a transaction", nil
	case len(c.Held()) > 0 || c.SessionMode:
		return nil, "the client keeps a session", nil
	case c.Shard != "" || hint.Shard != nil || hint.Key != nil:
		return nil, "the client chooses the shard", nil
	case w.e.cfg.ConsistentReads && !t.HomeOwnsAll():
		// Neither a load from the shard nor a copy in the near cache waits for a prepared branch of a commit.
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
		// The error of Match is of no interest, since Call.Key writes keys in their canonical form.
		ok, _ = w.e.deps.Keyspaces.Match(w.e.hasher, r.keyText, &r.key)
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

// read waits for the row that st selects, from the cache or by a load from its shard, and encodes it into r.dataRow. It
// returns the shard's description of the statement's columns, or nil if the statement has to go to the shard, as after
// a failed load. params and formats are the parameters and the result formats of its Bind.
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
			// The Reader will still call r.done, so the worker must not use r for another statement.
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

// writeColumns gives the client the RowDescription of the SELECT that d describes.
func (r *cachedRead) writeColumns(d *point.Description) {
	r.columns = r.call.Columns(r.columns[:0], d)
	r.w.Out.Write(r.columns)
}

// writeRow gives the client the cached row in r.dataRow, if there is one, ends the answer, and counts the statement.
// limit is the row limit of the Execute, or 0 for none. If the row reaches that limit, the answer ends with
// PortalSuspended instead of CommandComplete, as a server's would. The client's request cannot be retried afterwards.
func (r *cachedRead) writeRow(limit uint32) {
	w := r.w
	counts := &w.e.counts
	row := r.dataRow
	counts.CachedReads++
	counts.Queries++
	counts.Transactions++
	counts.TransactionTime += w.e.runner.Now().Sub(w.c.requested)
	if r.row.Hit {
		w.record.Hit(min(len(row), 1), 0)
	} else {
		w.record.loaded(min(len(row), 1))
	}
	w.ForbidRetry()
	if len(row) == 0 {
		w.Out.WriteComplete("SELECT 0")
	} else if w.Out.Write(row); limit == 1 {
		w.Out.WriteEmpty(wire.PortalSuspended)
	} else {
		w.Out.WriteComplete("SELECT 1")
	}
}

// cachedRowReason begins the reason that EXPLAIN (ROUTE) gives for a statement that a cached row answers.
const cachedRowReason = "served from the cache, as "

// explainCached returns the text of the reason column of EXPLAIN (ROUTE), which tells why st runs where it does. That
// is reason, the router's text, unless st selects one row by its key from a table that is configured with sql_reads:
// cached. Then the text names the cached row that would answer, or adds why none would.
func (w *worker) explainCached(st *exec.Statement, params *bind.Params, reason string) (string, error) {
	if !w.e.optedIn(st) {
		return reason, nil
	}
	d, why, err := w.cachedRead().decide(st, st.Scanned.Explained(), params, nil)
	if d == nil {
		return reason + "; not from the cache: " + why, err
	}
	return cachedRowReason + string(w.cached.keyText), nil
}
