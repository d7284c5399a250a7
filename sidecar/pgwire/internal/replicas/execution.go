package replicas

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/pgpool"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/task"
)

// maxAnswer bounds an answer, which is held back until it is whole.
const maxAnswer = 1 << 20

var (
	beginStatement = wire.Own("begin isolation level read committed read only")

	// limitsStatement bounds the wait for a lock, which a standby keeps for as long as its replay stands still.
	limitsStatement = wire.Own(`select pg_catalog.set_config('lock_timeout', '10ms', true),
pg_catalog.set_config('statement_timeout', $1, true)`)

	// stateStatement returns the columns of a serverState, for the position $1.
	stateStatement = wire.Own(`select pg_catalog.pg_is_in_recovery()
	and (pg_catalog.pg_last_wal_replay_lsn() operator(pg_catalog.-) '0/0'::pg_catalog.pg_lsn)::pg_catalog.int8
		operator(pg_catalog.>=) $1::pg_catalog.int8,
pg_catalog.pg_conf_load_time(), pg_catalog.clock_timestamp()`)

	clockStatement = wire.Own("select pg_catalog.clock_timestamp()")
)

// serverState is what a session says before and after the statement.
type serverState struct {
	hasReplayed  bool // it is a standby, and has replayed the position
	configuredAt []byte
	clock        time.Duration // since the server's epoch
}

func stateOf(a *backend.Answer) serverState {
	row := a.Rows[0]
	return serverState{
		hasReplayed:  len(row[0]) == 1 && row[0][0] == 1,
		configuredAt: row[1],
		clock:        clockOf(row[2]),
	}
}

// clockOf decodes a binary timestamptz.
func clockOf(value []byte) time.Duration {
	return time.Duration(binary.BigEndian.Uint64(value)) * time.Microsecond
}

// statementError is a failure that says nothing of the replica's health.
type statementError string

func (e statementError) Error() string { return string(e) }

// ErrTooLarge is the cause of a Refusal after an answer that could not be held back.
const ErrTooLarge = statementError("the answer exceeds 1 MiB")

const (
	errNotice           = statementError("the answer has a notice")
	errOtherDefinitions = statementError("a definition has changed since the system catalogs were read")
	errReconfigured     = statementError("its configuration has just been reloaded")
)

var (
	errOtherServer   = errors.New("has been restarted or promoted, or its DSN leads to several servers")
	errConflict      = errors.New("has cancelled a statement for the sake of its replay: see hot_standby_feedback")
	errOtherSettings = errors.New("has other settings than the home shard's primary")
)

// execution is one Query in one session. It is the session's backend.Client meanwhile.
type execution struct {
	query   *Query
	replica *replica
	session *session
	out     wire.Output
	answer  answerBuffer

	before, after *backend.Answer // to stateStatement
	ended         *backend.Answer // to clockStatement, after the work that the primary is spared

	otherSetting func() (string, error) // of Premises.AskSettings; nil if the session was not asked
}

// run releases the session.
func (x *execution) run(replayed pgpool.Replayed) (Answer, error) {
	s := x.session
	defer s.release()
	if s.Server.Server != replayed.Server {
		return Answer{}, errOtherServer
	}
	x.out.Reset(&x.answer, new(uint64))
	s.Lend(x)
	s.ChargeTo(x.query.Memory)
	s.hasNotice = false

	watchdog := startWatchdog(x.replica, s, x.query.Task)
	defer watchdog.stop()
	err := x.transact(replayed.Position)
	switch {
	case watchdog.struck:
		return Answer{}, errSilent
	case err != nil:
		return Answer{}, withoutValues(err)
	}
	x.replica.heardAt = x.replica.runner.Now()
	return x.verify()
}

// transact runs the transaction. That takes one round trip, unless the session has yet to prepare the statement.
//
// The ownership checks follow the statement too, since a standby may replay a whole move while the statement waits.
func (x *execution) transact(position int64) error {
	q, s := x.query, x.session
	s.Post(beginStatement, wire.NoArguments)
	x.post(q.Settings)
	s.Post(limitsStatement, wire.BinaryArguments([]byte(q.Premises.StatementTimeout())))
	x.post(q.Ownership)
	x.before = s.Ask(stateStatement, wire.Int8(position))
	if err := x.sendStatement(); err != nil {
		_ = s.Settle()         // err is the first error
		_ = s.Exec("rollback") // release closes a session that is not idle
		return err
	}
	if q.Stores {
		q.Premises.AskDefinitions(s.Backend)
		x.ended = s.Ask(clockStatement)
	} else {
		x.ended = s.Ask(clockStatement)
		q.Premises.AskDefinitions(s.Backend)
	}
	x.post(q.Ownership)
	if !s.compared[q.Premises.SettingsID()] {
		x.otherSetting = q.Premises.AskSettings(s.Backend)
	}
	x.after = s.Ask(stateStatement, wire.Int8(position))
	s.Sync()
	backend.Query(s.Backend, "rollback", backend.Discard)
	return x.await()
}

func (x *execution) post(steps []Step) {
	for _, step := range steps {
		x.session.Post(step.Statement, step.Arguments)
	}
}

func (x *execution) sendStatement() error {
	q, s := x.query, x.session
	if q.Binding == nil {
		backend.Query(s.Backend, q.Statement.SQL, backend.Relay)
		return nil
	}
	name, err := s.NameOfClients(q.Statement)
	if err != nil {
		return err
	}
	s.Bind(nil, name, q.Binding.Arguments, backend.Discard)
	if q.Describes {
		s.Forward(wire.AppendReference(nil, wire.Describe, wire.OfPortal, ""))
	}
	s.ForwardExecute(wire.AppendExecute(nil, "", int(int32(q.Limit))), nil)
	return nil
}

// await returns when the session has answered all, or when the rest is not wanted.
func (x *execution) await() error {
	t := x.query.Task
	for x.session.Busy() && !x.answer.overflowed {
		if err := t.Interrupted(); err != nil {
			return err
		}
		t.Suspend()
	}
	x.out.Confirm()
	x.out.Release()
	if x.answer.overflowed {
		return ErrTooLarge
	}
	return x.session.TakeError()
}

// verify returns the answer of a transaction that has succeeded, if the primary would have given it too.
//
// A session that fails for its settings or definitions is closed. It may have prepared statements that have read their
// literals by those settings, or have run a user's code.
func (x *execution) verify() (Answer, error) {
	s := x.session
	if err := x.brokenPremise(); err != nil {
		s.Close()
		return Answer{}, err
	}
	s.noteCompared(x.query.Premises.SettingsID())
	if s.hasNotice {
		return Answer{}, errNotice
	}
	spared := clockOf(x.ended.Rows[0][0]) - stateOf(x.before).clock
	return Answer{Messages: x.answer.messages, Rows: x.answer.rows(), ServerTime: spared}, nil
}

// brokenPremise returns why the session may have given another answer than the primary would, or nil.
func (x *execution) brokenPremise() error {
	before, after := stateOf(x.before), stateOf(x.after)
	switch {
	case !before.hasReplayed || !after.hasReplayed:
		return errOtherServer
	case !x.session.keepsConfiguration(before.configuredAt, after.configuredAt):
		return errReconfigured
	case !x.query.Premises.SameDefinitions():
		return errOtherDefinitions
	case x.otherSetting == nil:
		return nil
	}
	name, err := x.otherSetting()
	if err != nil || name == "" {
		return err
	}
	return fmt.Errorf("%w: if this lasts, make %s equal in their postgresql.conf", errOtherSettings, name)
}

// withoutValues replaces a server's error, whose message may quote the statement's values.
func withoutValues(err error) error {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	switch {
	case !ok:
		return err
	case pg.Code == sqlerr.Serialization || pg.Code == sqlerr.Deadlock:
		return errConflict
	}
	return statementError(fmt.Sprintf("the statement has failed there with SQLSTATE %s", pg.Code))
}

func (x *execution) Task() *task.Task       { return x.query.Task }
func (x *execution) Output() *wire.Output   { return &x.out }
func (x *execution) Translates(string) bool { return x.query.Translates }
func (x *execution) Backlogged() bool       { return false }
func (x *execution) StatementVersion() int  { return 0 }
func (x *execution) RevertStatements(int)   {}

// answerBuffer collects the messages of an answer, up to maxAnswer. It implements wire.Writer.
type answerBuffer struct {
	messages   []byte
	overflowed bool
}

func (b *answerBuffer) Write(p []byte) {
	b.overflowed = b.overflowed || len(b.messages)+len(p) > maxAnswer
	if !b.overflowed {
		b.messages = append(b.messages, p...)
	}
}

func (b *answerBuffer) rows() (n int) {
	for rest := b.messages; len(rest) > 0; rest = rest[wire.Size(rest):] {
		if rest[0] == wire.DataRow {
			n++
		}
	}
	return n
}
