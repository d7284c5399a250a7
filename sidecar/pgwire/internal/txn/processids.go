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

// HighestPID is the highest process id that Linux can give a server process. The ids of clients are above it.
const HighestPID = 1 << 22

// Peer identifies a SQL client of any sidecar.
type Peer struct {
	// ID is the process id that the client was told.
	ID uint32 `json:"id"`
	// User is the role that the client has logged in as.
	User string `json:"user"`
	// Connected is when the client connected, in Unix nanoseconds. It tells the client from a later one with the same
	// id.
	Connected int64 `json:"connected"`
}

// Peers reaches the SQL clients of all sidecars. Its methods block, and must be called off the event loop.
type Peers interface {
	// Find returns the client that has the process id, or nil if no sidecar has one. It fails if two sidecars have one,
	// or if none is found and a sidecar has not answered.
	Find(ctx context.Context, id uint32) (*Peer, error)
	// Signal cancels the statement of client p, or with terminate disconnects p. It reports false if the client has
	// left.
	Signal(ctx context.Context, p Peer, terminate bool) (bool, error)
}

var (
	// maySignalStatement returns whether the current role may signal a process of the role $1, through the function
	// with the signature $2.
	maySignalStatement = wire.Own(pgcatalog.MaySignalSQL)
	// isOwnDatabaseStatement returns whether $1 is the name of the session's database.
	isOwnDatabaseStatement = wire.Own(
		"select pg_catalog.current_database() operator(pg_catalog.=) $1::pg_catalog.text")

	// signatures maps the name of each function that signals a process to its signature, for the check of privileges.
	signatures = map[string]string{
		"pg_cancel_backend":    "pg_catalog.pg_cancel_backend(integer)",
		"pg_terminate_backend": "pg_catalog.pg_terminate_backend(integer, bigint)",
	}
)

// WithProcessIDs serves pg_backend_pid, pg_cancel_backend and pg_terminate_backend for the sidecar's own process ids.
// It delivers any signal itself, and returns a rewritten statement that gives the client the result. b is the Bind of
// st, or nil for a Query. It refuses a statement that does more than signal one client. Any other statement is returned
// as it is, except that one which signals the processes of another database is bound to the home shard.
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
	// The client stays in one session, so that session's process id is the right answer.
	if named || (c.SessionMode || c.tx.explicit) && !several {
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
	filled.SQL = append(filled.SQL, st.Scanned.Text[from:]...)
	filled.Types = st.ParameterTypes()
	c.batch.Rewritten = true
	return filled, nil
}

// onHomeUnlessOwn returns a copy of st that is bound to the home shard, unless database is the cluster's own, when it
// returns st. st signals the processes of that database, and clients reach other databases only on the home shard's
// server.
func (r *Router) onHomeUnlessOwn(st *exec.Statement, database []byte) (*exec.Statement, error) {
	home := r.c.m.topology().Home()
	own, err := r.askBool(st, home, isOwnDatabaseStatement, database)
	if err != nil || own {
		return st, err
	}
	named := &exec.Statement{Plan: st.Plan, Scanned: st.Scanned.Clone()}
	named.SQL = bytes.Clone(st.SQL)
	named.Types = st.ParameterTypes()
	named.Scanned.Hint.Shard = []byte(home)
	return named, nil
}

// askBool runs question, a query with one boolean result, with the parameters values in the transaction ahead of st,
// and returns that result. It runs on shard, or on any shard if that is empty. That session becomes the current one.
func (r *Router) askBool(st *exec.Statement, shard string, question *wire.Statement, values ...[]byte) (bool, error) {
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

// signal cancels the statement of the client that call names, or disconnects that client. It fails if the server denies
// the privilege, and warns if there is no such client. It returns st rewritten to give the call's result. The signal is
// thus sent at Bind, which drivers send together with Execute, and the batch cannot be retried afterwards.
func (r *Router) signal(st *exec.Statement, call plan.SignalCall) (*exec.Statement, error) {
	c := r.c
	peers := c.m.deps.Peers
	user := c.User
	var target *Peer
	var err error
	c.task.Offload(func(ctx context.Context) { target, err = peers.Find(ctx, uint32(call.PID)) })
	if err != nil {
		return nil, err
	}
	if target != nil {
		user = target.User
	}
	allowed, err := r.askBool(st, "", maySignalStatement, []byte(user), []byte(signatures[call.Function]))
	if err = cmp.Or(err, c.task.Interrupted()); err != nil {
		return nil, err
	}
	signalled := false
	if target != nil && !allowed {
		return nil, sqlerr.Refuse(sqlerr.NoPrivilege, "Only a superuser may signal a superuser. Any other process takes the "+
			"privileges of its role, or those of pg_signal_backend.", "permission denied to signal process %d", call.PID)
	} else if target != nil {
		c.batch.ForbidRetry()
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
	// The call's argument stays in the text, since it may be a parameter that the Bind supplies.
	text := st.Scanned.Text
	planned := exec.Statement{}
	sql := fmt.Appendf(nil, "%s(select %t and (%s)::pg_catalog.int4 is not null as %s)%s", text[:call.Start], signalled,
		text[call.Argument.Start:call.Argument.End], call.Function, text[call.End:])
	if _, err := r.Analyze(sql, &planned); err != nil {
		return nil, err
	}
	planned.Scanned = planned.Scanned.Clone()
	planned.Types = st.ParameterTypes()
	c.batch.Rewritten = true
	return &planned, nil
}
