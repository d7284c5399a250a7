package pgwire

import (
	"cmp"
	"errors"
	"strings"

	"ringside/internal/each"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/txn"
	"ringside/sidecar/topology"
)

// maxExplainedKeys is how many keys EXPLAIN (ROUTE) lists.
const maxExplainedKeys = 20

// explainColumns returns the RowDescription of EXPLAIN (ROUTE), in the result formats of b unless that is nil. The rows
// need no such care, since text has the same bytes in both formats.
func explainColumns(b *wire.Binding) wire.Message {
	var formats []int16
	if b != nil {
		formats = b.ResultFormats
	}
	return textColumns([]string{"shard", "keys", "reason"}, formats)
}

// explain answers st, an EXPLAIN (ROUTE), with one row. VERBOSE adds a row for each line of the plan. The explained
// statement is not run, but a session may be taken to plan or describe it. b is the binding of the portal of st, or nil
// for a Query.
func (w *worker) explain(st *exec.Statement, b *wire.Binding) error {
	if err := w.c.Transaction().Usable(); err != nil {
		return err
	}
	params := &txn.NoParams
	if b != nil {
		params = &b.Params
	}
	var row [][]byte
	var lines []string
	route := w.Router().Route()
	switch p, err := w.Router().Locate(st, params); {
	case sqlerr.StateOf(err) == sqlerr.NotSupported:
		row = [][]byte{nil, listKeys(route.Keys), []byte(refusalText(err))}
	case err != nil:
		return err
	default:
		p = w.Router().ExplainCopy(p)
		row = [][]byte{[]byte(listShards(w.e.deps.Topology.Current(), p)), listKeys(p.Keys), nil}
		// The result cache is asked first. Planning a scatter takes a session, which the cache would mistake for an
		// earlier statement of a pipeline.
		ofResult, err := w.results.explain(st, b)
		if err != nil {
			return err
		}
		reason, scatter, err := explainMethod(w.c.Transaction(), st, route, p)
		if st.Plan.Verbose {
			lines = append(planLines(route, p), scatter...)
		}
		if err == nil {
			reason, err = w.explainCached(st, params, reason)
		}
		if !strings.HasPrefix(reason, cachedRowReason) {
			reason += ofResult
		}
		if row[2] = []byte(reason); err != nil {
			return err
		}
	}
	if b == nil {
		w.Out.Write(explainColumns(nil))
	}
	w.Out.Write(wire.AppendRow(nil, row))
	for _, line := range lines {
		w.Out.Write(wire.AppendRow(nil, [][]byte{nil, nil, []byte(line)}))
	}
	w.Out.WriteComplete("EXPLAIN")
	return nil
}

// refusalText returns the message and the hint of an error as one text.
func refusalText(err error) string {
	refusal := sqlerr.ForClient(err)
	return strings.TrimSpace(refusal.Message + ". " + refusal.Hint)
}

// planLines returns the lines of EXPLAIN (ROUTE, VERBOSE) that name the tables which a statement reads and writes. The
// plan of a statement that is scattered over several shards names the tables that it reads itself.
func planLines(route *plan.Route, p exec.Placement) (lines []string) {
	if len(route.Written) > 0 {
		lines = append(lines, "writes: "+strings.Join(route.Written, ", "))
	}
	if p.Method != plan.Scatter {
		if len(route.Tables) > 0 {
			lines = append(lines, "tables: "+strings.Join(route.Tables, ", "))
		}
		if p.Method == plan.NoMethod {
			lines = append(lines, "sent as it is")
		}
	}
	return lines
}

// explainMethod returns the reason column of EXPLAIN (ROUTE) for a statement that runs where p says. If the statement
// is scattered over several shards, explainMethod plans it, and returns the lines of that plan too.
func explainMethod(
	tx *txn.Transaction, st *exec.Statement, route *plan.Route, p exec.Placement,
) (reason string, lines []string, err error) {
	if reason = cmp.Or(p.Reason, route.Reason); p.Method != plan.Scatter {
		return reason, nil, nil
	}
	scatter, err := tx.ExplainScatter(st)
	if _, refused := errors.AsType[*syntax.Error](err); refused {
		return reason, []string{"refused: " + refusalText(err)}, nil
	}
	if scatter.Gathers {
		reason = "scattered, and gathered on the home shard"
	}
	if scatter.Unique != nil && tx.MayGuess(route, p) {
		reason = "one shard is asked first, for a row of " + scatter.Unique.String()
	}
	return reason, strings.Split(scatter.Text, "\n"), err
}

// listShards returns the shard column of EXPLAIN (ROUTE): the names of the shards on which p runs a statement,
// separated by commas.
func listShards(t *topology.Topology, p exec.Placement) string {
	if p.Method != plan.NoMethod && p.Method != plan.Reference {
		return strings.Join(exec.ShardsWith(t, p.Keys), ", ")
	}
	if !p.Every && p.Method == plan.NoMethod {
		return cmp.Or(p.Shard, t.Home())
	}
	names := each.Map(t.Shards, func(s topology.Shard) string { return s.Name })
	return strings.Join(names, ", ")
}

// listKeys returns the keys column of EXPLAIN (ROUTE): up to maxExplainedKeys shard keys, separated by commas. For no
// keys it returns nil, which the client gets as NULL.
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
