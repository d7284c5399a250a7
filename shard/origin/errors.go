package origin

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/puddle/v2"

	"ringside/internal/pgcatalog"
	"ringside/internal/pgpool"
	"ringside/shard"
)

// SQLSTATEs raised by ringside.fence (see schema.sql).
const (
	codeStaleView = "RS001"
	codeNotOwner  = "RS002"
	codeFrozen    = "RS003"
	codeClosed    = "RS004"
	codeUnwatched = "RS107" // see sql/60-unique.sql
	classOurs     = "RS"
)

// PostgreSQL's own SQLSTATEs that are treated apart.
const (
	codeReadOnly           = "25006"
	codeIdleInTransaction  = "25P03"
	codeTooManyConnections = "53300"
	codeUndefinedColumn    = "42703"
	codeUndefinedTable     = "42P01"
	codeUndefinedFunction  = "42883"
	codeUndefinedObject    = "42704"
	codeSyntax             = "42601" // also of a value, such as an hstore or a tsquery
	codeUndefinedSchema    = "3F000"
	codeMismatch           = "42804"
	codeCannotCoerce       = "42846"
	codeGenerated          = "428C9" // the database computes the column
	codeFeature            = "0A000" // among others: cached plan must not change result type
	codeNoStatement        = "26000" // prepared statement does not exist
	codeLockNotAvailable   = "55P03"
	codeDeadlock           = "40P01"
	codeSerialization      = "40001"
	codeQueryCanceled      = "57014"
	codeInvalidText        = "22P02"
	codeBadBytes           = "22021" // not valid in an encoding
	codeUntranslatable     = "22P05" // a character that an encoding lacks
	codeInternal           = "XX000"
	codeDuplicateStatement = "42P05"
	codeOutOfRange         = "22003"
	codeUniqueViolation    = "23505"
	codeDuplicateSchema    = "42P06"
)

var (
	errNotInTopology = errors.New("is not among the shards that this sidecar knows")
	errNotSetUp      = errors.New("has not been set up for ringside yet (it has no row in ringside.view under this name)")
	errReadOnly      = errors.New("takes no writes (is it a standby now?)")
	errRemoved       = errors.New("was removed or changed its address")
	errShutDown      = errors.New("this sidecar is shutting down")
)

// WrongShardError says that a database belongs to another shard than its DSN claims. Nothing was changed.
type WrongShardError struct {
	Shard string // the name it was addressed by
	Holds string // the name it was installed as
}

func (e *WrongShardError) Error() string {
	return fmt.Sprintf("shard %s: its dsn leads to the database of shard %s (are two dsns swapped?)", e.Shard, e.Holds)
}

// ForeignShardError says that a shard's database belongs to another cluster. Nothing was changed there. The Fleet
// wraps it in a *shard.DownError, which puts the shard's name before its text.
type ForeignShardError struct {
	Shard string // the name it was addressed by
	Err   error  // of the function given to GuardOwner
}

func (e *ForeignShardError) Error() string {
	return fmt.Sprintf("its database belongs to another cluster: %v", e.Err)
}

func (e *ForeignShardError) Unwrap() error { return e.Err }

func isForeign(err error) bool {
	_, foreign := errors.AsType[*ForeignShardError](err)
	_, unvetted := errors.AsType[unvettedError](err)
	return foreign || unvetted
}

// TableError says that a table cannot stand behind a keyspace. The shard was reached: it is the table or the configuration that
// must change.
type TableError struct {
	Shard, Keyspace, Table string
	Column                 string // empty when the fault is not in one column
	Reason                 string
}

func (e *TableError) Error() string {
	at := fmt.Sprintf("keyspace %s: table %s on shard %s", e.Keyspace, e.Table, e.Shard)
	if e.Column != "" {
		at += fmt.Sprintf(", column %s", e.Column)
	}
	return at + ": " + e.Reason
}

// code returns the SQLSTATE of err, "" when err did not come from the server.
func code(err error) string { return pgcatalog.SQLState(err) }

// translate turns an error of pgx into the vocabulary of package shard. Errors that are already in it pass. Loads and
// writes have sorted out the errors that will not pass by then (see blame).
func translate(name string, err error) error {
	if err == nil || isTranslated(err) {
		return err
	}
	pg, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return &shard.DownError{Shard: name, Err: err}
	}
	switch pg.Code {
	case codeStaleView:
		return &shard.StaleViewError{Shard: name, View: parseView(pg.Detail)}
	case codeNotOwner, codeClosed:
		return &shard.ElsewhereError{Shard: name, To: pg.Detail, CutOver: pg.Code == codeClosed, Err: fmt.Errorf("%s: %w", pg.Message, shard.ErrNotOwner)}
	case codeFrozen:
		return &shard.ElsewhereError{Shard: name, To: pg.Detail, CutOver: true, Err: fmt.Errorf("%s: %w", pg.Message, shard.ErrFrozen)}
	case codeUnwatched:
		return ErrUnwatched
	case codeTooManyConnections:
		return fmt.Errorf("shard %s: %s: %w", name, pg.Message, shard.ErrOverloaded)
	case codeLockNotAvailable, codeDeadlock, codeSerialization:
		return fmt.Errorf("shard %s: %s: %w", name, pg.Message, shard.ErrLocked)
	case codeUndefinedSchema:
		return &shard.DownError{Shard: name, Err: errNotSetUp}
	}
	return &shard.DownError{Shard: name, Err: err}
}

func isTranslated(err error) bool {
	for _, sentinel := range []error{
		shard.ErrNotOwner, shard.ErrFrozen, shard.ErrOverloaded, shard.ErrLocked, shard.ErrCatalogsUnread, ErrOutboxFull,
		ErrUnwatched,
	} {
		if errors.Is(err, sentinel) {
			return true
		}
	}
	if _, ok := errors.AsType[*shard.DownError](err); ok {
		return true
	}
	if _, ok := errors.AsType[*shard.StaleViewError](err); ok {
		return true
	}
	if _, ok := errors.AsType[*WrongShardError](err); ok {
		return true
	}
	_, ok := errors.AsType[*shard.BadRowError](err)
	return ok
}

// parseView reads the DETAIL of a stale view, "epoch/phase/previous". The zero View stands for a shard without a view.
func parseView(detail string) shard.View {
	var numbers [3]uint64
	parts := strings.Split(detail, "/")
	if len(parts) != len(numbers) {
		return shard.View{}
	}
	for i, part := range parts {
		n, err := strconv.ParseUint(part, 10, 63)
		if err != nil {
			return shard.View{}
		}
		numbers[i] = n
	}
	if numbers[1] > 255 {
		return shard.View{}
	}
	return shard.View{Epoch: numbers[0], Phase: shard.Phase(numbers[1]), From: numbers[2]}
}

// reaction is what an error asks of the pool it came from.
type reaction struct {
	reset bool // every other connection is as dead or as read-only as this one: drop them
	ask   bool // the shard may be down: let the poller find out now
}

// react decides. An answer of the server that concerns one statement asks for nothing.
func react(err error) reaction {
	switch {
	case err == nil, errors.Is(err, puddle.ErrClosedPool):
		return reaction{}
	case errors.Is(err, errReadOnly), isForeign(err):
		return reaction{reset: true, ask: true}
	}
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok {
		switch {
		case pg.Code == codeReadOnly, strings.HasPrefix(pg.Code, "57P0"), strings.HasPrefix(pg.Code, "08"):
			return reaction{reset: true, ask: true}
		}
		return reaction{}
	}
	if isTranslated(err) || errors.Is(err, context.Canceled) {
		return reaction{}
	}
	if pgpool.IsTimeout(err) {
		return reaction{ask: true}
	}
	return reaction{reset: true, ask: true}
}

// isConnectFailure reports whether no connection could be opened, by the shard's fault: refused, timed out, not let in. A shard
// that has no session left for us is saturated, not down.
func isConnectFailure(err error) bool {
	_, ok := errors.AsType[*pgconn.ConnectError](err)
	return ok && !pgpool.IsNoSlot(err)
}

// isBetween reports whether an error may be the word of a connection pooler that has lost the server: the server itself may have gone further by then.
func isBetween(err *pgconn.PgError) bool { return strings.HasPrefix(err.Code, "08") && !isRaised(err) }

// isRaised reports whether an error comes from PL/pgSQL's RAISE, which may give it any code.
func isRaised(err *pgconn.PgError) bool { return err.Routine == "exec_stmt_raise" }

// isLost reports whether the connection broke, other than by our running out of patience.
func isLost(err error) bool {
	switch c := code(err); {
	case strings.HasPrefix(c, "57P0"), strings.HasPrefix(c, "08"):
		return true
	case c != "":
		return false
	}
	return err != nil && !isTranslated(err) && !pgpool.IsTimeout(err) && !errors.Is(err, puddle.ErrClosedPool)
}

// tupleWait matches the context that PostgreSQL gives an error while it waits for another writer of a row or a unique
// value, such as `while locking tuple (0,1) in relation "r"`. The words depend on lc_messages. The position of the
// tuple comes before any quoted SQL.
var tupleWait = regexp.MustCompile(`^[^\n"«»]*\(\d+, ?\d+\)`)

// timedOutBehindWriter reports whether the shard has ended a statement that was waiting for another transaction.
// lock_timeout bounds each wait and not their sum, so behind many short transactions statement_timeout comes first.
func timedOutBehindWriter(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && !isTranslated(err) && pg.Code == codeQueryCanceled && tupleWait.MatchString(pg.Where)
}

// tookLonger says in the operator's words that the shard did not answer in time.
func tookLonger(name string, than time.Duration, err error) error {
	if code(err) != codeQueryCanceled && !pgpool.IsTimeout(err) {
		return err
	}
	if _, ok := errors.AsType[*pgconn.ConnectError](err); ok {
		return err
	}
	return &shard.DownError{Shard: name, Err: fmt.Errorf("no answer within %v: %w", than, err)}
}
