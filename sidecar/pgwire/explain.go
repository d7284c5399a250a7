package pgwire

import (
	"cmp"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/sidecar/topology"
)

// maxExplainedKeys is how many keys EXPLAIN (ROUTE) lists.
const maxExplainedKeys = 20

// explainColumns is the RowDescription of EXPLAIN (ROUTE), in the formats of b unless that is nil. Text has the same
// bytes in both.
func explainColumns(b *binding) message {
	var columns []pgproto3.FieldDescription
	for i, name := range []string{"shard", "keys", "reason"} {
		column := pgproto3.FieldDescription{Name: []byte(name), DataTypeOID: oidText, DataTypeSize: -1, TypeModifier: -1}
		if b != nil && len(b.resultFormats) > 0 {
			column.Format = b.resultFormats[min(i, len(b.resultFormats)-1)]
		}
		columns = append(columns, column)
	}
	return appendMessage(nil, &pgproto3.RowDescription{Fields: columns})
}

// explain answers EXPLAIN (ROUTE) with one row, and runs nothing. b is the binding of its portal, or nil for a Query.
func (w *worker) explain(st *statement, b *binding) error {
	if err := cmp.Or(w.drain(), w.transaction().usable()); err != nil {
		return err
	}
	params := &noParams
	if b != nil {
		params = &b.params
	}
	var row [][]byte
	switch p, err := w.locate(st, params); {
	case stateOf(err) == stateNotSupported:
		refusal := forClient(err)
		row = [][]byte{nil, listKeys(w.route.Keys), []byte(strings.TrimSpace(refusal.Message + ". " + refusal.Hint))}
	case err != nil:
		return err
	default:
		shards := listShards(w.e.deps.Topology.Current(), p)
		reason, err := w.explainCached(st, params, cmp.Or(p.reason, w.route.Reason))
		if err != nil {
			return err
		}
		row = [][]byte{[]byte(shards), listKeys(p.keys), []byte(reason)}
	}
	if b == nil {
		w.out.write(explainColumns(nil))
	}
	w.out.write(appendMessage(nil, &pgproto3.DataRow{Values: row}))
	w.out.writeComplete("EXPLAIN")
	return nil
}

func listShards(t *topology.Topology, p placement) string {
	if p.method != plan.NoMethod && p.method != plan.Reference {
		return strings.Join(shardsWith(t, p.keys), ", ")
	}
	if !p.every && p.method == plan.NoMethod {
		return cmp.Or(p.shard, t.Home())
	}
	var names []string
	for _, s := range t.Shards {
		names = append(names, s.Name)
	}
	return strings.Join(names, ", ")
}

// listKeys returns nil for no keys.
func listKeys(keys []bind.Key) (list []byte) {
	for i, key := range keys {
		if i > 0 {
			list = append(list, ", "...)
		}
		if i == maxExplainedKeys {
			return append(list, "..."...)
		}
		list = append(list, key.Text...)
	}
	return list
}
