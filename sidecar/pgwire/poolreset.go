package pgwire

import (
	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/wire"
	"ringside/sidecar/internal/sqlstats"
)

// oidVoid is the OID of the type void.
const oidVoid = 2278

// unlockAllColumn is the RowDescription of a call of pg_advisory_unlock_all.
var unlockAllColumn = wire.AppendMessage(nil, &pgproto3.RowDescription{Fields: []pgproto3.FieldDescription{
	{Name: []byte(plan.UnlockAllFunction), DataTypeOID: oidVoid, DataTypeSize: 4, TypeModifier: -1},
}})

// answerIdleReset answers st without a session, if st is a statement by which a client's pool cleans a connection, and
// there is nothing to clean. It reports whether it has answered. asyncpg sends four such statements in a Query after
// each use of a connection.
func (w *worker) answerIdleReset(st *exec.Statement) (served bool) {
	if st.Plan == nil || !w.c.IsUntouchedBy(st.Plan.Reset) {
		return false
	}
	w.e.counts.Queries++
	w.record.last().Route = sqlstats.Control
	switch st.Plan.Reset {
	case plan.UnlockAll:
		w.Out.Write(unlockAllColumn)
		w.Out.Write(wire.AppendRow(nil, [][]byte{{}}))
		w.Out.WriteComplete("SELECT 1")
	case plan.CloseAll:
		w.Out.WriteComplete("CLOSE CURSOR ALL")
	case plan.UnlistenAll:
		w.Out.WriteComplete("UNLISTEN")
	case plan.ResetAll:
		w.Out.WriteComplete("RESET")
	}
	return true
}
