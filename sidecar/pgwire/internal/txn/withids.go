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

// WithIDs is the short way for an INSERT of rows for one shard that lack only their ids. It returns a statement that
// has them, and so goes to its shard like any other: without a session on the home shard, and prepared if the client's
// is. It adds the ids to b, which is nil for a Query. Any other statement is returned as it is.
func (r *Router) WithIDs(st *exec.Statement, b *wire.Binding) (*exec.Statement, error) {
	batch := r.c.batch
	batch.drawn = batch.drawn[:0]
	direct, err := r.direct(st, b)
	if direct == nil {
		return st, err
	}
	r.c.sequences.DrawFor(r.route.Draws)
	var values []int64
	var fills []filling
	for _, d := range direct.Draws {
		if b != nil && len(b.Params.Values)+len(values)+d.Count > math.MaxInt16 {
			return st, nil
		}
		drawn, err := r.c.tx.drawAside(ids.Request{Sequence: d.Sequence, Count: d.Count, ShardKey: d.ShardKey})
		if len(drawn) < d.Count {
			return st, err // without an error, the client's own session will try
		}
		if values = append(values, drawn...); d.Fills != "" {
			fills = append(fills, filling{d.Fills, d.Sequence, slices.Min(drawn)})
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
	batch.drawn = append(batch.drawn, fills...)
	filled := *st
	filled.SQL, filled.Plan, filled.Scanned = planned.SQL, planned.Plan, planned.Scanned.Clone()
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

// direct returns nil unless WithIDs applies.
func (r *Router) direct(st *exec.Statement, b *wire.Binding) (*insert.Direct, error) {
	c, t := r.c, r.c.m.topology()
	if !st.Plan.Inserts() || len(t.Shards) == 1 || len(st.SQL) >= exec.LongText ||
		c.Transaction().Usable() != nil || c.tx.drawsInSession() || st.Named && st.Signature == 0 {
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
