package txn

import (
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
)

// WithCheckedSizes keeps st, the statement routed last, from taking one shard's part of a table for its size. While
// several shards have rows, it returns st with a check in each call of pg_relation_size and its relatives. It refuses a
// statement that may reach such a call where no check can go. Any other statement is returned as it is, and so is one
// whose client has named the shard. arguments are the encoded ones of its Bind. Call it after Choose.
func (r *Router) WithCheckedSizes(st *exec.Statement, p exec.Placement, arguments []byte) (*exec.Statement, error) {
	c, code := r.c, &r.route.Code
	inCode := code.Measures || code.CallsDynamic && (bind.MayMeasure(st.SQL) || bind.MayMeasure(arguments))
	if !inCode && !st.Plan.Measures() {
		return st, nil
	}
	if c.m.topology().HomeOwnsAll() || !c.tx.schema.Sharded() || c.tx.namesShard(st) {
		return st, nil
	}
	sql, checked := st.Plan.CheckSizes(st.SQL, c.dialect.Backslashes)
	if inCode || !checked || p.Method != plan.NoMethod {
		return nil, sqlerr.Refuse(sqlerr.NotSupported, "Ask for the size in a SELECT of its own, or name the shard with "+
			"/* ringside: shard=NAME */. If a function asks for no sharded table's, give it the comment 'ringside: local'.",
			"the statement needs several shards: it may ask for the size of a sharded table, of which each has a part")
	}
	c.batch.Rewritten = true
	rewritten := &exec.Statement{Plan: st.Plan, Scanned: st.Scanned.Clone()}
	rewritten.SQL, rewritten.Types = sql, st.ParameterTypes()
	return rewritten, nil
}
