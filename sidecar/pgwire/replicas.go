package pgwire

import (
	"errors"

	"ringside/internal/cachepolicy"
	"ringside/internal/resultcache"
	"ringside/sidecar/internal/sqlstats"
	"ringside/sidecar/pgwire/internal/replicas"
	"ringside/sidecar/pgwire/internal/results"
	"ringside/sidecar/pgwire/internal/txn"
)

var (
	// errTooQuick keeps a statement from a replica because it runs too quickly. Asking the primary for its WAL position
	// would cost about as much as the statement.
	errTooQuick = &replicas.Refusal{
		Outcome: sqlstats.ReplicaQuick, Cause: errors.New("it is too quick to repay the question to the primary"),
	}
	// errInPortions keeps a statement from a replica because it has a row limit, in a transaction block.
	errInPortions = &replicas.Refusal{
		Outcome: sqlstats.ReplicaIneligible, Cause: errors.New("its transaction may fetch more rows after the limit"),
	}
	// errOversized keeps a statement from a replica because its answer has recently been too large.
	errOversized = &replicas.Refusal{Outcome: sqlstats.ReplicaIneligible, Cause: replicas.ErrTooLarge}
	// errShardNotCovered keeps a statement from a replica because the definitions of the tables and functions that it
	// uses were not validated for the shard that would run it.
	errShardNotCovered = &replicas.Refusal{
		Outcome: sqlstats.ReplicaIneligible, Cause: errors.New("its table is paused, and is not on the home shard"),
	}
	// errIncomparable keeps a statement from a replica because the settings that it reads cannot be compared with the
	// replica's.
	errIncomparable = &replicas.Refusal{
		Outcome: sqlstats.ReplicaIneligible,
		Cause:   errors.New("an extension's immutable function computes the name of a setting, which cannot be compared"),
	}
)

// replicaRead has a replica (a standby of a shard) answer a SELECT for which the cache has no result.
type replicaRead struct {
	// w is the worker that serves the statement: the coroutine that reads the client's messages and answers them.
	w *worker
	// read is the lookup in the result cache whose Find has just returned without a hit.
	read *results.Read
}

// serve has a replica run q if it may, and returns the answer without writing anything to the client. served is false
// if the primary must run the statement. The statistics get the reason only if q is fit for a replica in principle.
// Such a statement is also noted as one that only reads tables (Batch.OnlyReadsTables).
func (r replicaRead) serve(q results.Request) (result resultcache.Result, served bool, err error) {
	w := r.w
	premises, err := r.read.Premises(w.c.Client, q)
	if premises == nil {
		return result, false, err
	}
	w.OnlyReadsTables = true
	answer, err := r.run(q, premises)
	if refusal, refused := errors.AsType[*replicas.Refusal](err); refused {
		w.e.counts.ReplicaReads[refusal.Outcome]++
		w.record.notOnReplica(refusal.Error())
		return result, false, nil
	}
	if err != nil {
		return result, false, err
	}
	w.e.counts.ReplicaReads[sqlstats.ReplicaServed]++
	r.read.Confirmed(premises)
	return resultcache.Result{Messages: answer.Messages, Rows: answer.Rows}, true, nil
}

// run routes q and runs it on a replica of its shard. premises are the definitions of the tables and functions that q
// uses, and the settings, which must be the same on the replica as the sidecar has assumed. The error is a
// *replicas.Refusal if the primary must run the statement instead. run notes the statement's duration, and an answer
// that was too large, in its plan, since these decide whether a replica is tried next time.
func (r replicaRead) run(q results.Request, premises *results.Premises) (replicas.Answer, error) {
	e := r.w.e
	cost := &q.Statement.Plan.Select.Cost
	switch {
	case q.Limit > 0 && r.w.c.InBlock():
		// The primary would give the remaining rows, and as of another moment.
		return replicas.Answer{}, errInPortions
	case !premises.Comparable():
		return replicas.Answer{}, errIncomparable
	case cost.Oversized(e.runner.Now()):
		return replicas.Answer{}, errOversized
	case !cost.Repays(cachepolicy.StandbyFrom):
		return replicas.Answer{}, errTooQuick
	}
	params := &txn.NoParams
	if q.Binding != nil {
		params = &q.Binding.Params
		params.Types = q.Statement.ParameterTypes()
	}
	query, err := r.w.Router().ReplicaQuery(q.Statement, params)
	if err != nil {
		return replicas.Answer{}, err
	}
	if !premises.Covers(query.Shard) {
		return replicas.Answer{}, errShardNotCovered
	}
	query.Premises = premises
	query.Stores = r.read.Missed()
	query.Binding = q.Binding
	query.Describes = q.Describes
	query.Limit = q.Limit
	began := e.runner.Now()
	answer, err := e.txns.Replicas.Run(query)
	r.w.Waited += e.runner.Now().Sub(began) - answer.RoundTrip
	cost.Measured(answer.ServerTime)
	if errors.Is(err, replicas.ErrTooLarge) {
		cost.NoteOversized(e.runner.Now())
	}
	return answer, err
}
