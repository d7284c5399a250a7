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
	if x.statement.Plan.Effects.Has(bind.Locks | bind.Writes) {
		return sqlerr.Refuse(sqlerr.NotSupported, "Send the query itself, or confine it to one shard key.",
			"a cursor over several shards cannot lock rows, or call a function that may write")
	}
	if !x.Sessions.InBlock() && !x.statement.Plan.Effects.Has(bind.SessionState) {
		return sqlerr.NeedsBlock("DECLARE CURSOR")
	}
	x.home.Affect(x.statement.Plan.Effects)
	_, query := x.statement.Scanned.CutCursor()
	s, err := x.startScatter(query, nil, 0)
	if err != nil {
		return err
	}
	s.keep()
	x.finish("DECLARE CURSOR")
	return nil
}

// finishInCursor makes the plan end with the client's DECLARE.
func (s *scattered) finishInCursor() error {
	head, query := s.statement.Scanned.CutCursor()
	columns, err := s.describeSelect(query, s.arguments)
	if err != nil {
		return err
	}
	limit, offset, err := s.bounds()
	if err != nil {
		return err
	}
	names, outputs := columnNames(len(columns)+len(s.plan.Order)), make([]string, len(columns))
	for i, c := range columns {
		outputs[i] = names[i] + ` as "` + strings.ReplaceAll(string(c.Name), `"`, `""`) + `"`
	}
	final, rest := s.plan.Final, ""
	if final == nil {
		final = func(relations []string) string { return relations[0] }
		if len(s.plan.Order) > 0 {
			rest = "order by " + orderBy(s.plan.Order, names[len(columns):])
		}
		rest += fmt.Sprintf(" limit %d offset %d", limit, offset)
	}
	s.plan.Final = func(relations []string) string {
		return fmt.Sprintf("%s select %s from (%s) r (%s) %s",
			head, strings.Join(outputs, ", "), final(relations), strings.Join(names, ", "), rest)
	}
	return nil
}
