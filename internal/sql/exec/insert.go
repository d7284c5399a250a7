package exec

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"

	"ringside/internal/each"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/plan/insert"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
)

// insert runs an INSERT whose rows are for several shards, or lack their ids or keys.
func (x *Execution) insert() error { return ofRewritten(x.splitInsert(), false) }

func (x *Execution) splitInsert() error {
	split, err := x.planInsert()
	if _, refused := errors.AsType[*syntax.Error](err); refused {
		return x.insertInStages(err)
	} else if err != nil {
		return err
	}
	shards, checks := make([]string, len(split.Parts)), make([]Placement, len(split.Parts))
	for i, part := range split.Parts {
		if checks[i], err = x.checkOf(part); err != nil {
			return x.insertInStages(err)
		}
		shards[i] = part.Shard
	}
	sessions, err := x.enlist(shards...)
	if err != nil {
		return err
	}
	formats := x.formats
	if split.ReturnsKey {
		formats = append(slices.Clip(formats), wire.TextFormat)
	}
	parts := make([]insertedPart, len(split.Parts))
	for i, part := range split.Parts {
		sessions[i].Check(checks[i])
		if parts[i].Cursor, err = x.open(sessions[i], x.requestOf(part.Query, formats)); err != nil {
			return err
		}
		x.uniques().Take(sessions[i])
		sessions[i].Submit()
		// A new row may wait for a unique value or for its parent, so the order of lockorder.go applies.
		if err := x.Sessions.Wait(parts[i].ready); err != nil {
			return err
		}
	}
	return x.answerInsert(split, parts)
}

// insertInStages follows the refusal of an INSERT of which no row has been sent. It returns that unless stages help.
func (x *Execution) insertInStages(refusal error) error {
	// A function that may write could have run by now, and must not run twice.
	if sqlerr.ForClient(refusal).Code != sqlerr.NotSupported || x.evaluated {
		return refusal
	}
	built, err := x.build(&x.statement.Scanned, true)
	if _, refused := errors.AsType[*syntax.Error](err); refused {
		return refusal
	} else if err != nil {
		return err
	}
	if err := x.confirmColumns(built); err != nil {
		return err
	}
	x.spareIDs = append(x.takenIDs, x.spareIDs...) // no row has them
	return x.runStages(built)
}

// planInsert works off the loop where that may take long.
func (x *Execution) planInsert() (split *insert.Plan, err error) {
	params := x.bound.Params
	params.Types = x.arguments.Types
	in := insert.Input{
		Text: x.statement.Scanned.Text, Backslashes: x.dialect.Backslashes, Params: &params, Schema: x.schema,
		Session: x.dialect.Session,
		Owner:   func(key bind.Key) string { return OwnerOf(x.topology, key) }, Home: x.home.Shard(),
		Draw: x.draw, Evaluate: x.evaluate,
	}
	if x.uniques().Locates() {
		in.Locate = x.locate
	}
	if x.shardClocks {
		in.AskSources = x.askSources
	}
	if len(in.Text) < LongText && !insert.HasQuery(in.Text, in.Backslashes) {
		return insert.New(in)
	}
	in.Draw, in.Evaluate = fromOffLoop(x.Task, in.Draw), fromOffLoop(x.Task, in.Evaluate)
	if in.Locate != nil {
		in.Locate = fromOffLoop(x.Task, in.Locate)
	}
	if in.AskSources != nil {
		in.AskSources = fromOffLoop(x.Task, in.AskSources)
	}
	x.Task.Offload(func(context.Context) { split, err = insert.New(in) })
	return split, cmp.Or(err, x.Task.Interrupted())
}

// fromOffLoop lets an offloaded function call a method that belongs to the loop.
func fromOffLoop[A, R any](t Task, method func(A) (R, error)) func(A) (R, error) {
	return func(argument A) (none R, _ error) {
		var result R
		var err error
		if !t.OnLoop(func() { result, err = method(argument) }) {
			return none, sqlerr.ErrStopped
		}
		return result, err
	}
}

// checkOf proves that a part needs no other shard than its own, and returns what that shard must confirm.
func (x *Execution) checkOf(part insert.Part) (Placement, error) {
	_, r, err := x.routeOwn(part.Sample)
	switch {
	case err != nil:
		return Placement{}, err
	case r.Target != plan.ByKey && r.Target != plan.Anywhere:
		return Placement{}, needsSeveral(r)
	}
	keys := part.Keys
	if part.Directed { // it has no subquery, so the keys are those of its rows
		r.Keys = nil
	}
	for _, key := range r.Keys {
		if owner := OwnerOf(x.topology, key); owner != part.Shard {
			return Placement{}, sqlerr.Refuse(sqlerr.NotSupported, "Read the value first, or write it as INSERT ... SELECT.",
				"the statement needs several shards: a row for %s uses rows on %s", part.Shard, owner)
		}
		if len(keys) == 0 || !bytes.Equal(key.Text, keys[0].Text) { // one key is cheaper to check than two equal ones
			keys = append(keys, key)
		}
	}
	if len(keys) == 0 {
		return Placement{}, nil
	}
	return Placement{Check: CheckKeys, Keys: keys}, nil
}

// insertedPart is the answer of one shard.
type insertedPart struct {
	*Cursor
	row    wire.Message // the next one; nil: it has not been read
	values [][]byte     // of that row, if the parts return keys
}

// answerInsert gives the client the rows of RETURNING, and one tag. A server sends no row before its statement has
// ended, so the client gets either rows or an error.
func (x *Execution) answerInsert(split *insert.Plan, parts []insertedPart) error {
	peek := func(i int) (key []byte, more bool, err error) {
		p := &parts[i]
		if p.row == nil {
			if p.row, err = x.next(p.Cursor); p.row != nil && split.ReturnsKey {
				p.values = p.row.Values(p.values[:0])
			}
		}
		if p.row != nil && split.ReturnsKey {
			key = p.values[len(p.values)-1]
		}
		return key, p.row != nil, err
	}
	emit := func(i int) error {
		p := &parts[i]
		row := p.row
		if p.row = nil; split.ReturnsKey {
			row = wire.AppendRow(nil, p.values[:len(p.values)-1])
		}
		return x.emit(row)
	}
	if err := split.Merge(peek, emit); err != nil {
		return err
	}
	count := each.Sum(parts, insertedPart.count)
	x.finish("INSERT 0 " + strconv.FormatInt(count, 10))
	return nil
}
