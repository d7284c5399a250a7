package exec

import (
	"fmt"
	"strings"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/sqlerr"
)

// declare runs DECLARE for a query that needs several shards. The cursor is the home shard's, over gathered rows, so a
// server does all that can be asked of it later: FETCH in any direction, MOVE, and holding it beyond the transaction.
func (x *Execution) declare() error {
	if x.effects.Has(bind.Locks | bind.Writes) {
		return sqlerr.Refuse(sqlerr.NotSupported, "Send the query itself, or confine it to one shard key.",
			"a cursor over several shards cannot lock rows, or call a function that may write")
	}
	if !x.Sessions.InBlock() && !x.effects.Has(bind.SessionState) {
		return sqlerr.NeedsBlock("DECLARE CURSOR")
	}
	x.home.Affect(x.effects)
	_, query := x.statement.Scanned.CutCursor()
	var err error
	if x.columns, err = x.describeSelect(query); err != nil { // the cursor's
		return err
	}
	s, err := x.scatterSelect(query, nil, nil)
	if err != nil {
		return err
	}
	s.keep()
	x.finish("DECLARE CURSOR")
	return nil
}

// declaration returns the client's DECLARE for the last step of a plan, or for its gathered part if it has none.
func (s *scattered) declaration(final string) string {
	head, _ := s.statement.Scanned.CutCursor()
	columns, order, rest := s.Execution.columns, s.prepared.Order, ""
	names, outputs := columnNames(len(columns)+len(order)), make([]string, len(columns))
	for i, c := range columns {
		outputs[i] = names[i] + ` as "` + strings.ReplaceAll(string(c.Name), `"`, `""`) + `"`
	}
	if final == "" {
		if final = s.fill.Parts[0]; len(order) > 0 {
			rest = "order by " + orderBy(order, names[len(columns):])
		}
		rest += fmt.Sprintf(" limit %d offset %d", s.limit.rows, s.limit.offset)
	}
	return fmt.Sprintf("%s select %s from (%s) r (%s) %s",
		head, strings.Join(outputs, ", "), final, strings.Join(names, ", "), rest)
}
