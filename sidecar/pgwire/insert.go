package pgwire

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strconv"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/plan/insert"
)

// insert runs an INSERT whose rows are for several shards, or lack their ids or keys.
func (w *worker) insert(x *execution) error { return ofRewritten(x.splitInsert(), false) }

func (x *execution) splitInsert() error {
	w := x.worker()
	plan, err := x.planInsert()
	if err != nil {
		return err
	}
	shards, checks := make([]string, len(plan.Parts)), make([]placement, len(plan.Parts))
	for i, part := range plan.Parts {
		if checks[i], err = x.checkOf(part); err != nil {
			return err
		}
		shards[i] = part.Shard
	}
	sessions, err := x.enlist(shards...)
	if err != nil {
		return err
	}
	formats := x.formats
	if plan.ReturnsKey {
		formats = append(slices.Clip(formats), textFormat)
	}
	parts := make([]insertedPart, len(plan.Parts))
	for i, part := range plan.Parts {
		w.sendCheck(sessions[i], checks[i])
		if parts[i].cursor, err = x.open(sessions[i], x.requestOf(part.Query, formats)); err != nil {
			return err
		}
		// Two upserts of the same rows in the same order do not deadlock on one server. In parallel they would:
		//
		//  1. A is first on s1, and B on s2.
		//  2. A waits on s2 for B, and B on s1 for A.
		if plan.Conflicts {
			if err := x.waitFor(parts[i].ready); err != nil {
				return err
			}
		}
	}
	return x.answerInsert(plan, parts)
}

// planInsert works off the loop where that may take long.
func (x *execution) planInsert() (plan *insert.Plan, err error) {
	w := x.worker()
	params := x.bound.params
	params.Types = x.arguments.types
	in := insert.Input{
		Text: x.statement.scanned.Text, Backslashes: w.c.dialect.backslashes, Params: &params, Schema: x.schema,
		Session: bind.Session{SearchPath: x.path, UTF8: w.c.dialect.session.UTF8},
		Owner:   func(key bind.Key) string { return ownerOf(x.topology, key) }, Home: x.home.shard,
		Draw: w.draw, Evaluate: x.evaluate,
	}
	if len(in.Text) < longText && !insert.HasQuery(in.Text, in.Backslashes) {
		return insert.New(in)
	}
	in.Draw, in.Evaluate = fromOffLoop(w, in.Draw), fromOffLoop(w, in.Evaluate)
	w.offload(func(context.Context) { plan, err = insert.New(in) })
	return plan, cmp.Or(err, w.interrupted())
}

// fromOffLoop lets an offloaded function call a method of the worker.
func fromOffLoop[A, R any](w *worker, method func(A) (R, error)) func(A) (R, error) {
	return func(argument A) (none R, _ error) {
		var result R
		var err error
		if !w.onLoop(func() { result, err = method(argument) }) {
			return none, errStopped
		}
		return result, err
	}
}

// checkOf proves that a part needs no other shard than its own, and returns what that shard must confirm.
func (x *execution) checkOf(part insert.Part) (placement, error) {
	_, r, err := x.routeOwn(part.Sample)
	switch {
	case err != nil:
		return placement{}, err
	case r.Target != plan.ByKey && r.Target != plan.Anywhere:
		return placement{}, needsSeveral(r)
	}
	keys := part.Keys
	for _, key := range r.Keys {
		if owner := ownerOf(x.topology, key); owner != part.Shard {
			return placement{}, refuse(stateNotSupported, "Read the value first, or write it as INSERT ... SELECT.",
				"the statement needs several shards: a row for %s uses rows on %s", part.Shard, owner)
		}
		if len(keys) == 0 || !bytes.Equal(key.Text, keys[0].Text) { // one key is cheaper to check than two equal ones
			keys = append(keys, key)
		}
	}
	if len(keys) == 0 {
		return placement{}, nil
	}
	return placement{check: checkKeys, keys: keys}, nil
}

// insertedPart is the answer of one shard.
type insertedPart struct {
	*cursor
	row    message  // the next one; nil: it has not been read
	values [][]byte // of that row, if the parts return keys
}

// answerInsert gives the client the rows of RETURNING, and one tag. A server sends no row before its statement has
// ended, so the client gets either rows or an error.
func (x *execution) answerInsert(plan *insert.Plan, parts []insertedPart) error {
	for _, part := range parts {
		if err := x.waitFor(part.ready); err != nil {
			return err
		}
	}
	peek := func(i int) (key []byte, more bool, err error) {
		p := &parts[i]
		if p.row == nil {
			if p.row, err = x.next(p.cursor); p.row != nil && plan.ReturnsKey {
				body := p.row.body()
				p.values = body.values(p.values[:0])
			}
		}
		if p.row != nil && plan.ReturnsKey {
			key = p.values[len(p.values)-1]
		}
		return key, p.row != nil, err
	}
	emit := func(i int) error {
		p := &parts[i]
		row := p.row
		if p.row = nil; plan.ReturnsKey {
			body := appendValues(nil, p.values[:len(p.values)-1])
			row = append(appendHeader(nil, msgDataRow, len(body)), body...)
		}
		return x.emit(row)
	}
	if err := plan.Merge(peek, emit); err != nil {
		return err
	}
	var count int64
	for _, part := range parts {
		count += part.count()
	}
	x.finish("INSERT 0 " + strconv.FormatInt(count, 10))
	return nil
}
