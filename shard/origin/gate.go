package origin

import "fmt"

// GateSQL returns the statement that stands for PrepareSQL between a savepoint and a COMMIT which is sent with it. It
// fails unless there is nothing to invalidate. sql/45-gate.sql describes its parameters, $1 int4 and $2 bool.
// The sidecar itself checks its commits by sql/45-plain.sql instead.
func (f *Fleet) GateSQL(tables []ReportedTable) string {
	return fmt.Sprintf("select ringside.gate(%s, %s, %s, '%s', $1, $2)",
		arrayLiteral(tables, func(t ReportedTable) string { return t.Reporter }),
		arrayLiteral(tables, func(t ReportedTable) string { return hexElement([]byte(t.Schema)) }),
		arrayLiteral(tables, func(t ReportedTable) string { return hexElement([]byte(t.Name)) }),
		milliseconds(f.cfg.WriteTimeout))
}
