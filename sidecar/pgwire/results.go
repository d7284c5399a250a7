package pgwire

import (
	"bytes"

	"ringside/internal/resultcache"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/results"
	"ringside/sidecar/pgwire/internal/txn"
)

// resultRead answers the last statement before a ReadyForQuery from a cached result or a replica, for one worker. After
// a miss it stores the answer. It consumes no message and writes none until it has the answer, so the caller can always
// send the statement to the shard instead.
type resultRead struct {
	// w is the worker that owns this resultRead: the coroutine that reads the client's messages and answers them.
	w *worker
	// read looks results up in the cache, and stores them. The method ready creates it, and it is nil before that and
	// after shrink has freed it.
	read *results.Read
	// binding is the decoded Bind message of the statement that is looked up.
	binding wire.Binding
	// lookedUp is true once this attempt at the client's request has looked a statement up in the result cache. It
	// keeps the Bind that follows a Parse from being looked up again.
	lookedUp bool
}

// applies reports whether st should be looked up in the result cache: it is a SELECT that does not just deal with
// settings, the cluster caches results, and this attempt at the client's request has made no lookup yet.
func (r *resultRead) applies(st *exec.Statement) bool {
	return !r.lookedUp && st.Plan != nil && st.Plan.Select != nil && settingFormOf(st) == nil && r.ready()
}

// ready reports whether the result cache is in use: this sidecar serves cached results, and the cluster caches any. If
// so, it creates r.read, which makes the lookups, unless that exists.
func (r *resultRead) ready() bool {
	e := r.w.e
	if e.results == nil || !e.deps.Topology.Current().CachesResults() {
		return false
	}
	if r.read == nil {
		r.read = e.results.NewRead()
	}
	return true
}

// query answers st, the only statement of a Query, from a cached result or a replica. served is false if the primary
// must run st.
func (r *resultRead) query(st *exec.Statement) (served bool, err error) {
	if !st.Is(plan.Query) || !r.applies(st) {
		return false, nil
	}
	result, served, err := r.obtain(results.Request{Statement: st})
	if served {
		r.w.c.portals.dropUnnamed()
		r.write(&result)
	}
	return served, err
}

// execute answers the client's messages up to Sync from a cached result or a replica, if they are Bind, perhaps
// Describe, Execute and Sync. It leaves the Sync unread. served is false if the primary must run st.
//
// If parsed is true, the present message m is the Parse of st, which execute answers too. Otherwise m is the Bind.
func (r *resultRead) execute(st *exec.Statement, m wire.Message, parsed bool) (served bool, err error) {
	if !st.Is(plan.Query) || !r.applies(st) {
		return false, nil
	}
	w := r.w
	end, ok, err := w.in.peekBatchEnd(m, parsed, &r.binding)
	if err != nil {
		return false, err
	}
	inPortions := end.limit > 0 && w.c.InBlock() && st.Plan.Select.FetchedInPortions
	if !ok || inPortions {
		if !parsed {
			w.record.Bypass("it is fetched in portions, or other messages follow it in a pipeline")
		}
		return false, nil
	}
	q := results.Request{Statement: st, Binding: &r.binding, Describes: end.describes, Limit: end.limit}
	result, served, err := r.obtain(q)
	if !served {
		return false, err
	}
	w.in.read += end.offset
	if parsed {
		w.Out.WriteEmpty(wire.ParseComplete)
	}
	if w.Out.WriteEmpty(wire.BindComplete); w.c.InBlock() {
		p := portal{statement: st, servedArguments: bytes.Clone(r.binding.Arguments), executed: true}
		if end.limit > 0 {
			p.firstRows = servedRowsOf(result.Messages)
			p.localsCount = len(w.c.Locals())
		}
		w.c.portals.set(nil, p)
	}
	r.write(&result)
	return true, nil
}

// obtain returns the answer to q from the cache, or else from a replica, without writing it. served is false if the
// primary must give the answer.
func (r *resultRead) obtain(q results.Request) (result sourcedResult, served bool, err error) {
	a, err := r.find(q)
	if a.Hit || err != nil || !r.w.e.deps.Results.ReplicaReads {
		return sourcedResult{Result: a.Result}, a.Hit, err
	}
	result.Result, served, err = replicaRead{r.w, r.read}.serve(q)
	result.fromReplica = true
	return result, served, err
}

// sourcedResult is an answer from the result cache or from a replica, which no session of the client's transaction has
// given.
type sourcedResult struct {
	// Result has the answer's messages as the client gets them, and its row count.
	resultcache.Result
	// fromReplica is true if a replica has run the statement, and false for a cache hit.
	fromReplica bool
}

// find looks q up in the result cache, and notes the outcome for the transaction and for the statistics. After a miss
// the client's output is captured, so that end can store the answer. find may wait for the cache, and for another
// reader that is computing the same result.
func (r *resultRead) find(q results.Request) (results.Answer, error) {
	w := r.w
	a, err := r.read.Find(w.c.Client, q, &w.Out)
	w.Waited = 0
	r.lookedUp = true
	w.OnlyReadsTables = a.Pure
	switch {
	case err != nil:
		return results.Answer{}, err
	case a.Bypass != "":
		w.record.Bypass(a.Bypass)
	case !a.Hit:
		w.MissedCache = true
		w.record.Miss()
	}
	w.record.lookedUp(a.Narrowed, a.InvalidatedBy)
	return a, nil
}

// write gives the client the messages of result, counts the statement, and forbids a retry of the client's request,
// since the client has its answer.
func (r *resultRead) write(result *sourcedResult) {
	w := r.w
	counts := &w.e.counts
	if result.fromReplica {
		w.record.ranOnReplica(result.Rows)
	} else {
		w.record.Hit(result.Rows, result.Took)
	}
	if counts.Queries++; w.c.Current() == nil {
		counts.Transactions++
		counts.TransactionTime += w.e.runner.Now().Sub(w.c.requested)
	}
	w.ForbidRetry()
	w.Out.Write(result.Messages)
}

// missed reports whether the present statement was looked up in the result cache and not found, so that its answer may
// be stored.
func (r *resultRead) missed() bool { return r.lookedUp && r.read.Missed() }

// confirm asks s whether the tables and functions of a statement that has missed the cache are still defined as the
// sidecar knows them, without which its answer is not stored. It is called right after the statement is sent to s, so
// that both share a round trip. Without a miss it does nothing.
func (r *resultRead) confirm(s *txn.Session) {
	if r.missed() {
		r.read.Confirm(s.Backend)
	}
}

// confirmAll asks all sessions of the transaction whether the tables and functions of a statement that has missed the
// cache are still defined as the sidecar knows them, without which its answer is not stored. It is called after a
// statement that has run on several shards, and waits for the replies. Without a miss it does nothing.
func (r *resultRead) confirmAll() error {
	if !r.missed() {
		return nil
	}
	sessions := r.w.c.Current().Sessions()
	for _, s := range sessions {
		r.read.Confirm(s.Backend)
	}
	return backend.SettleAll(sessions)
}

// end finishes the lookup in the result cache, if this attempt at the client's request has made one, and clears the
// batch's OnlyReadsTables and MissedCache. If the statement has missed and the attempt has succeeded, end stores the
// answer in the cache, or records why it may not be stored.
func (r *resultRead) end(succeeded bool) {
	if !r.lookedUp {
		return
	}
	r.lookedUp = false
	r.w.OnlyReadsTables = false
	r.w.MissedCache = false
	r.read.ExcludeWait(r.w.Waited)
	if why := r.read.End(&r.w.Out, succeeded); why != "" {
		r.w.record.Bypass(why)
	}
}

// shrink frees the buffers of r if they have grown beyond wire.MaxSpare, or if large is true, which says that the
// client has sent a large message.
func (r *resultRead) shrink(large bool) {
	if large || r.read != nil && r.read.Size() > wire.MaxSpare {
		*r = resultRead{w: r.w}
	}
}

// explain returns a clause for the output of EXPLAIN (ROUTE), which says whether the result of st would be cached, and
// if not, why. It returns "" if the result cache does not apply. b is the Bind of st, or nil for a Query.
func (r *resultRead) explain(st *exec.Statement, b *wire.Binding) (string, error) {
	if !r.applies(st) {
		return "", nil
	}
	a, err := r.read.Explain(r.w.c.Client, results.Request{Statement: st, Binding: b})
	switch {
	case a.Bypass != "":
		return "; its result is not cached: " + a.Bypass, err
	case a.Narrowed != "":
		return "; its result is cached, by " + a.Narrowed, err
	}
	return "; its result is cached", err
}
