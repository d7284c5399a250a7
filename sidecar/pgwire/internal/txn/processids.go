package txn

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

// A server process serves many clients in turn, and a statement may have one on each shard. So a client's process id is
// the sidecar's own, and the sidecar serves the statements that ask for it or signal it.

// HighestPID is Linux's limit for server processes. The ids of clients are above it.
const HighestPID = 1 << 22

// Peer identifies a client of any sidecar.
type Peer struct {
	ID        uint32 `json:"id"`
	User      string `json:"user"`
	Connected int64  `json:"connected"` // in Unix nanoseconds; it tells the client from a later one with its id
}

// Peers reaches the clients of all sidecars. Its methods wait, and are called off the loop.
type Peers interface {
	// Find returns nil if no client has the id.
	Find(ctx context.Context, id uint32) (*Peer, error)
	// Signal cancels a client's statement, or disconnects it. It reports false if the client has left.
	Signal(ctx context.Context, p Peer, terminate bool) (bool, error)
}

var (
	maySignalStatement     = wire.Own(pgcatalog.MaySignalSQL)
	isOwnDatabaseStatement = wire.Own(
		"select pg_catalog.current_database() operator(pg_catalog.=) $1::pg_catalog.text")

	signatures = map[string]string{
		"pg_cancel_backend":    "pg_catalog.pg_cancel_backend(integer)",
		"pg_terminate_backend": "pg_catalog.pg_terminate_backend(integer, bigint)",
	}
)

// WithProcessIDs serves a statement that asks for the client's process id or signals a client, and returns one that
// gives the result. b is its Bind, or nil for a Query. Any other statement is returned as it is.
func (r *Router) WithProcessIDs(st *exec.Statement, b *wire.Binding) (*exec.Statement, error) {
	c := r.c
	params := &NoParams
	if !st.Plan.Signals() && !st.Plan.Calls("pg_backend_pid") || c.Transaction().Usable() != nil {
		return st, nil
	}
	if b != nil {
		params = &b.Params
	}
	text := st.Plan.ProcessText(st.Scanned.Text, c.dialect.Backslashes, params)
	named := len(st.Scanned.Hint.Shard) > 0 || c.tx.standingOverride().Shard != ""
	for _, call := range text.Signals() {
		if call.Own && call.Alone && !named {
			call.PID = int64(c.ID)
		}
		switch {
		case call.PID <= HighestPID || call.PID > math.MaxInt32:
		case call.Alone && signatures[call.Function] != "":
			return r.signal(st, call)
		default:
			return nil, sqlerr.Refuse(sqlerr.NotSupported,
				"Send SELECT pg_cancel_backend(id) or SELECT pg_terminate_backend(id) and nothing else.",
				"%d is the id of a client of ringside, which no server process has", call.PID)
		}
	}
	several := len(c.m.topology().Shards) > 1
	if named || (c.SessionMode || c.tx.explicit) && !several { // the process of its session is the right one
		return st, nil
	}
	if database := text.SignalledDatabase(); database != nil && several {
		return r.onHomeUnlessOwn(st, database)
	}
	calls := text.OwnIDs()
	if len(calls) == 0 {
		return st, nil
	}
	filled := &exec.Statement{Plan: st.Plan, Scanned: st.Scanned.Clone()}
	from := 0
	for _, call := range calls {
		filled.SQL = fmt.Appendf(filled.SQL, "%s(select %d as pg_backend_pid)", st.Scanned.Text[from:call.Start], c.ID)
		from = call.End
	}
	filled.SQL, filled.Types, c.batch.Rewritten = append(filled.SQL, st.Scanned.Text[from:]...), st.ParameterTypes(), true
	return filled, nil
}

// onHomeUnlessOwn names the home shard for a statement that signals the processes of another database, since clients
// reach other databases only there.
func (r *Router) onHomeUnlessOwn(st *exec.Statement, database []byte) (*exec.Statement, error) {
	home := r.c.m.topology().Home()
	own, err := r.holds(st, home, isOwnDatabaseStatement, database)
	if err != nil || own {
		return st, err
	}
	named := &exec.Statement{Plan: st.Plan, Scanned: st.Scanned.Clone()}
	named.SQL, named.Types, named.Scanned.Hint.Shard = bytes.Clone(st.SQL), st.ParameterTypes(), []byte(home)
	return named, nil
}

// holds asks a question in the transaction, ahead of st. An empty shard stands for any.
func (r *Router) holds(st *exec.Statement, shard string, question *wire.Statement, values ...[]byte) (bool, error) {
	tx := r.c.tx
	if err := tx.shareSnapshot(st.Plan, exec.Placement{Shard: shard}); err != nil {
		return false, err
	}
	attach := tx.AttachAnywhere
	if shard != "" {
		attach = func() (*Session, error) { return tx.Attach(shard) }
	}
	s, err := attach()
	if err != nil {
		return false, err
	}
	answer := s.Ask(question, values...)
	if err := s.Await(); err != nil {
		return false, err
	}
	return wire.IsTrue(answer.Rows[0][0]), nil
}

// signal acts at Bind, which drivers send together with Execute.
func (r *Router) signal(st *exec.Statement, call plan.SignalCall) (*exec.Statement, error) {
	c, peers, user := r.c, r.c.m.deps.Peers, r.c.User
	var target *Peer
	var err error
	c.task.Offload(func(ctx context.Context) { target, err = peers.Find(ctx, uint32(call.PID)) })
	if err != nil {
		return nil, err
	}
	if target != nil {
		user = target.User
	}
	allowed, err := r.holds(st, "", maySignalStatement, []byte(user), []byte(signatures[call.Function]))
	if err = cmp.Or(err, c.task.Interrupted()); err != nil {
		return nil, err
	}
	signalled := false
	if target != nil && !allowed {
		return nil, sqlerr.Refuse(sqlerr.NoPrivilege, "Only a superuser may signal a superuser. Any other process takes the "+
			"privileges of its role, or those of pg_signal_backend.", "permission denied to signal process %d", call.PID)
	} else if target != nil {
		c.batch.Unmark()
		terminates := call.Function == "pg_terminate_backend"
		c.task.Offload(func(ctx context.Context) { signalled, err = peers.Signal(ctx, *target, terminates) })
	}
	if err = cmp.Or(err, c.task.Interrupted()); err != nil {
		return nil, err
	}
	if !signalled {
		warning := sqlerr.Refuse("01000", "", "PID %d is not a PostgreSQL backend process", call.PID)
		c.batch.Out.Write(wire.AppendReport(nil, "WARNING", warning))
	}
	// The argument stays for its parameter.
	text := st.Scanned.Text
	planned := exec.Statement{}
	sql := fmt.Appendf(nil, "%s(select %t and (%s)::pg_catalog.int4 is not null as %s)%s", text[:call.Start], signalled,
		text[call.Argument.Start:call.Argument.End], call.Function, text[call.End:])
	if _, err := r.Analyze(sql, &planned); err != nil {
		return nil, err
	}
	planned.Scanned, planned.Types, c.batch.Rewritten = planned.Scanned.Clone(), st.ParameterTypes(), true
	return &planned, nil
}
