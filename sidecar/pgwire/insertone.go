package pgwire

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"strconv"

	"ringside/internal/ids"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/plan/insert"
	"ringside/internal/sql/syntax"
)

// withIDs is the short way for an INSERT of one row that lacks only its ids. It returns a statement that has them, and
// so goes to its shard like any other: without a session on the home shard, and prepared if the client's is. It adds
// the ids to b, which is nil for a Query. Any other statement is returned as it is.
func (w *worker) withIDs(st *statement, b *binding) (*statement, error) {
	one, err := w.oneRow(st, b)
	if one == nil {
		return st, err
	}
	values := make([]int64, len(one.Draws))
	for i, d := range one.Draws {
		drawn, err := w.drawAside(ids.Request{Sequence: d.Sequence, Count: 1, ShardKey: d.ShardKey})
		if len(drawn) == 0 {
			return st, err // without an error, the client's own session will try
		}
		values[i] = drawn[0]
	}

	expressions := make([][]byte, len(values))
	for i, value := range values {
		if expressions[i] = strconv.AppendInt(nil, value, 10); b != nil {
			expressions[i] = []byte("$" + strconv.Itoa(len(b.params.Values)+i+1) + "::int8")
		}
	}
	hint := syntax.Hint{Shard: bytes.Clone(st.scanned.Hint.Shard), Key: bytes.Clone(st.scanned.Hint.Key)}
	var planned statement
	if _, err := w.plan(one.SQL(expressions), &planned); err != nil {
		return st, err
	}
	filled := *st
	filled.sql, filled.plan, filled.scanned = planned.sql, planned.plan, planned.scanned.Clone()
	if !slices.ContainsFunc(one.Draws, func(d insert.Draw) bool { return d.ShardKey }) {
		filled.scanned.Hint = hint
	}
	if w.batch.rewritten = true; b != nil {
		b.addIDs(values)
		filled.added = len(values)
	}
	if st.named {
		filled.key = keyOf(filled.sql, nil, string(st.key[:]))
	}
	return &filled, nil
}

// oneRow returns nil unless withIDs applies.
func (w *worker) oneRow(st *statement, b *binding) (*insert.OneRow, error) {
	c, t := w.c, w.e.deps.Topology.Current()
	if !st.plan.Inserts() || len(t.Shards) == 1 || len(st.sql) >= longText || w.transaction().usable() != nil ||
		w.drawsInSession() || st.named && st.signature == 0 {
		return nil, nil
	}
	params := &noParams
	if b != nil {
		params = &b.params
	}
	if n := len(params.Values); n != max(st.plan.Parameters, len(st.types)) || n > math.MaxInt16 {
		return nil, nil
	}
	p, err := w.locate(st, params)
	if err != nil {
		return nil, w.invalidOr(st, err)
	}
	schema := w.e.schemas.Current(t)
	if p.method != plan.Insert || w.route.Switching || schema == nil {
		return nil, nil
	}
	return insert.NewOneRow(insert.Input{
		Text: st.scanned.Text, Backslashes: c.dialect.backslashes, Params: params, Schema: schema,
		Session: c.dialect.session,
	}), nil
}

// addIDs appends parameters of type int8.
func (b *binding) addIDs(values []int64) {
	a := arguments{formats: eachFormat(b.params.Formats, len(b.params.Values)), values: b.params.Values}
	for _, value := range values {
		a.formats = append(a.formats, binaryFormat)
		a.values = append(a.values, binary.BigEndian.AppendUint64(nil, uint64(value)))
	}
	b.params.Formats, b.params.Values = a.formats, a.values
	b.arguments = a.request("", b.resultFormats).arguments
}
