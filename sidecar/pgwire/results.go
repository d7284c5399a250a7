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

// resultRead answers the last statement of a batch from a cached result or a replica, for one worker. Like cachedRead
// it consumes no message and writes none until it has the answer, so the caller can always go on to the shard.
type resultRead struct {
	w       *worker
	read    *results.Read // nil until it is needed
	binding wire.Binding
	looked  bool // in this attempt at the batch: the Bind that follows a Parse is not looked up again
}

// applies reports whether a statement is worth a look by query or execute.
func (r *resultRead) applies(st *exec.Statement) bool {
	return !r.looked && st.Plan != nil && st.Plan.Select != nil && settingFormOf(st) == nil && r.ready()
}

// ready reports whether the cluster caches results, and then r has its read.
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

// query answers the only statement of a Query, if it can.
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

// execute is cachedRead.execute for a result.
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
		p := portal{statement: st, exhausted: bytes.Clone(r.binding.Arguments), executed: true}
		if end.limit > 0 {
			p.served, p.locals = servedRowsOf(result.Messages), len(w.c.Locals())
		}
		w.c.portals.set(nil, p)
	}
	r.write(&result)
	return true, nil
}

// obtain returns the answer from the cache or else from a replica, unless the primary must give it.
func (r *resultRead) obtain(q results.Request) (result sourcedResult, served bool, err error) {
	a, err := r.find(q)
	if a.Hit || err != nil || !r.w.e.deps.Results.ReplicaReads {
		return sourcedResult{Result: a.Result}, a.Hit, err
	}
	result.Result, served, err = replicaRead{r.w, r.read}.serve(q)
	result.fromReplica = true
	return result, served, err
}

// sourcedResult is an answer that no session of the client's transaction has given.
type sourcedResult struct {
	resultcache.Result
	fromReplica bool // otherwise it is a hit
}

func (r *resultRead) find(q results.Request) (results.Answer, error) {
	w := r.w
	a, err := r.read.Find(w.c.Client, q, &w.Out)
	w.Waited = 0
	switch r.looked, w.Pure = true, a.Pure; {
	case err != nil:
		return results.Answer{}, err
	case a.Bypass != "":
		w.record.Bypass(a.Bypass)
	case !a.Hit:
		w.Missed = true
		w.record.Miss()
	}
	w.record.lookedUp(a.Narrowed, a.InvalidatedBy)
	return a, nil
}

func (r *resultRead) write(result *sourcedResult) {
	w, counts := r.w, &r.w.e.counts
	if result.fromReplica {
		w.record.ranOnReplica(result.Rows)
	} else {
		w.record.Hit(result.Rows, result.Took)
	}
	if counts.Queries++; w.c.Current() == nil {
		counts.Transactions++
		counts.TransactionTime += w.e.runner.Now().Sub(w.c.requested)
	}
	w.Unmark()
	w.Out.Write(result.Messages)
}

// missed reports whether the batch's statement has missed, so that its answer may be stored.
func (r *resultRead) missed() bool { return r.looked && r.read.Missed() }

// confirm follows a statement that runs in one session, in the same round trip.
func (r *resultRead) confirm(s *txn.Session) {
	if r.missed() {
		r.read.Confirm(s.Backend)
	}
}

// confirmAll follows a statement that has run on several shards, and leaves their sessions settled.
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

// end follows each attempt at a batch, and stores the answer of one that has missed and succeeded.
func (r *resultRead) end(succeeded bool) {
	if !r.looked {
		return
	}
	r.looked = false
	r.w.Pure = false
	r.w.Missed = false
	r.read.Discount(r.w.Waited)
	if why := r.read.End(&r.w.Out, succeeded); why != "" {
		r.w.record.Bypass(why)
	}
}

// shrink frees what a large statement or result has left.
func (r *resultRead) shrink(large bool) {
	if large || r.read != nil && r.read.Size() > wire.MaxSpare {
		*r = resultRead{w: r.w}
	}
}

// explain returns the end of the reason of EXPLAIN (ROUTE): whether the statement's result would be cached.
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
