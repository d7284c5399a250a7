package pgwire

import (
	"cmp"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/txn"
	"ringside/sidecar/topology"
)

// maxExplainedKeys is how many keys EXPLAIN (ROUTE) lists.
const maxExplainedKeys = 20

// explainColumns is the RowDescription of EXPLAIN (ROUTE), in the formats of b unless that is nil. Text has the same
// bytes in both.
func explainColumns(b *wire.Binding) wire.Message {
	var columns []pgproto3.FieldDescription
	for i, name := range []string{"shard", "keys", "reason"} {
		column := pgproto3.FieldDescription{Name: []byte(name), DataTypeOID: wire.OIDText, DataTypeSize: -1, TypeModifier: -1}
		if b != nil && len(b.ResultFormats) > 0 {
			column.Format = b.ResultFormats[min(i, len(b.ResultFormats)-1)]
		}
		columns = append(columns, column)
	}
	return wire.AppendMessage(nil, &pgproto3.RowDescription{Fields: columns})
}

// explain answers EXPLAIN (ROUTE) with one row, and runs nothing. b is the binding of its portal, or nil for a Query.
func (w *worker) explain(st *exec.Statement, b *wire.Binding) error {
	if err := w.c.Transaction().Usable(); err != nil {
		return err
	}
	params := &txn.NoParams
	if b != nil {
		params = &b.Params
	}
	var row [][]byte
	switch p, err := w.Router().Locate(st, params); {
	case sqlerr.StateOf(err) == sqlerr.NotSupported:
		refusal := sqlerr.ForClient(err)
		row = [][]byte{nil, listKeys(w.Router().Route().Keys), []byte(strings.TrimSpace(refusal.Message + ". " + refusal.Hint))}
	case err != nil:
		return err
	default:
		shards := listShards(w.e.deps.Topology.Current(), p)
		reason, err := w.explainCached(st, params, cmp.Or(p.Reason, w.Router().Route().Reason))
		if err != nil {
			return err
		}
		row = [][]byte{[]byte(shards), listKeys(p.Keys), []byte(reason)}
	}
	if b == nil {
		w.Out.Write(explainColumns(nil))
	}
	w.Out.Write(wire.AppendMessage(nil, &pgproto3.DataRow{Values: row}))
	w.Out.WriteComplete("EXPLAIN")
	return nil
}

func listShards(t *topology.Topology, p exec.Placement) string {
	if p.Method != plan.NoMethod && p.Method != plan.Reference {
		return strings.Join(exec.ShardsWith(t, p.Keys), ", ")
	}
	if !p.Every && p.Method == plan.NoMethod {
		return cmp.Or(p.Shard, t.Home())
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
