package txn

import (
	"bytes"
	"math"
	"slices"
	"strconv"

	"ringside/internal/ids"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/plan/insert"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
)

// WithIDs is the fast path for an INSERT whose rows go to one shard and lack only their ids. It allocates the ids, and
// returns a statement that has them. That statement goes to its shard like any other: it needs no session on the home
// shard, and is prepared if the client's is. Any other statement is returned as it is, and so is one whose ids cannot
// be allocated outside the client's session. WithIDs sets Batch.filledColumns to the columns that it has filled.
//
// b is the statement's Bind, to which the ids are added as parameters. It is nil for a Query.
func (r *Router) WithIDs(st *exec.Statement, b *wire.Binding) (*exec.Statement, error) {
	batch := r.c.batch
	batch.filledColumns = batch.filledColumns[:0]
	direct, err := r.directInsert(st, b)
	if direct == nil {
		return st, err
	}
	r.c.sequences.BeginStatement(r.route.Draws)
	var values []int64
	var fills []generatedColumn
	for _, d := range direct.Draws {
		if b != nil && len(b.Params.Values)+len(values)+d.Count > math.MaxInt16 {
			return st, nil
		}
		drawn, err := r.c.tx.allocateAside(ids.Request{Sequence: d.Sequence, Count: d.Count, ShardKey: d.ShardKey})
		if len(drawn) < d.Count {
			return st, err // Without an error, the client's own session will try to allocate the ids.
		}
		if values = append(values, drawn...); d.Fills != "" {
			fills = append(fills, generatedColumn{d.Fills, d.Sequence, slices.Min(drawn)})
		}
	}

	expressions := make([][]byte, len(values))
	for i, value := range values {
		if expressions[i] = strconv.AppendInt(nil, value, 10); b != nil {
			expressions[i] = []byte("$" + strconv.Itoa(len(b.Params.Values)+i+1) + "::int8")
		}
	}
	hint := syntax.Hint{Shard: bytes.Clone(st.Scanned.Hint.Shard), Key: bytes.Clone(st.Scanned.Hint.Key)}
	var planned exec.Statement
	if _, err := r.Analyze(st.Scanned.Comments().AppendTo(direct.SQL(expressions)), &planned); err != nil {
		return st, err
	}
	batch.filledColumns = append(batch.filledColumns, fills...)
	filled := *st
	filled.SQL = planned.SQL
	filled.Plan = planned.Plan
	filled.Scanned = planned.Scanned.Clone()
	if !slices.ContainsFunc(direct.Draws, func(d insert.Draw) bool { return d.ShardKey }) {
		filled.Scanned.Hint = hint
	}
	if batch.Rewritten = true; b != nil {
		b.AddInt8s(values)
		filled.Added = len(values)
	}
	if st.Named {
		filled.Key = wire.KeyOf(filled.SQL, nil, string(st.Key[:]))
	}
	return &filled, nil
}

// directInsert analyzes, for WithIDs, an INSERT whose rows may all go to one shard once they have their ids, the values
// of their columns that come from sequences. The result says which ids the rows lack, and builds the statement that has
// them. It is nil if st is no such INSERT.
func (r *Router) directInsert(st *exec.Statement, b *wire.Binding) (*insert.Direct, error) {
	c := r.c
	t := c.m.topology()
	if !st.Plan.Inserts() || len(t.Shards) == 1 || len(st.SQL) >= exec.LongText ||
		c.Transaction().Usable() != nil || c.tx.allocatesInSession() || st.Named && st.Signature == 0 {
		return nil, nil
	}
	params := &NoParams
	if b != nil {
		params = &b.Params
	}
	if n := len(params.Values); n != max(st.Plan.Parameters, len(st.Types)) || n > math.MaxInt16 {
		return nil, nil
	}
	p, err := r.Locate(st, params)
	if err != nil {
		return nil, r.invalidOr(st, err)
	}
	schema := r.c.m.Schemas.Current(t)
	if p.Method != plan.Insert || r.route.Switching || schema == nil {
		return nil, nil
	}
	return insert.NewDirect(insert.Input{
		Text: st.Scanned.Text, Backslashes: c.dialect.Backslashes, Params: params, Schema: schema,
		Session: c.dialect.Session, Owner: func(key bind.Key) string { return exec.OwnerOf(t, key) },
	}), nil
}
