package pgwire

import (
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/sql/syntax"
	"ringside/shard"
)

// The SQLSTATEs that the engine gives or looks for.
const (
	stateConnectionFailure  = "08006"
	stateOutcomeUnknown     = "08007"
	stateProtocolViolation  = "08P01"
	stateNotSupported       = "0A000"
	stateInTransaction      = "25001"
	stateNoTransaction      = "25P01"
	stateFailedTransaction  = "25P02"
	stateIdleTimeout        = "25P03"
	stateNoStatement        = "26000"
	stateCommitInside       = "2D000"
	stateSerialization      = "40001"
	stateDeadlock           = "40P01"
	stateSyntax             = "42601"
	stateUndefinedObject    = "42704"
	stateUndefinedParameter = "42P02"
	stateNoPortal           = "34000"
	stateDuplicatePortal    = "42P03"
	stateDuplicateStatement = "42P05"
	stateOutOfMemory        = "53200"
	stateNoSession          = "53300"
	stateLimitExceeded      = "54000"
	stateWrongState         = "55000"
	stateLockNotAvailable   = "55P03"
	stateCancelled          = "57014"
	stateShutdown           = "57P01"
	stateSystemError        = "58000"

	// By these a shard says that it does not serve a row: see package origin.
	stateLaterEpoch = "RS001"
	stateNotOwner   = "RS002"
	stateFrozen     = "RS003"
	stateClosed     = "RS004"
)

const (
	severityError = "ERROR"
	severityFatal = "FATAL"
)

var (
	// errGone ends the work for a client that has left or is being disconnected.
	errGone = errors.New("the client is gone")

	errCancelled         = refuse(stateCancelled, "", "canceling statement due to user request")
	errMalformed         = refuse(stateProtocolViolation, "", "invalid message format")
	errShutdown          = refuse(stateShutdown, "Connect again.", "terminating connection because the sidecar stops")
	errFailedTransaction = refuse(stateFailedTransaction, "",
		"current transaction is aborted, commands ignored until end of transaction block")
)

// refuse returns an error of the engine's own. hint is the cure, and may be empty.
func refuse(state, hint, format string, args ...any) *pgconn.PgError {
	return &pgconn.PgError{
		Severity: severityError, SeverityUnlocalized: severityError,
		Code: state, Message: fmt.Sprintf(format, args...), Hint: hint,
	}
}

// conflictError means that a transaction has met a move or another change of the cluster, and has committed nothing.
// The engine repeats the batch if it can. Otherwise the client gets 40001.
type conflictError struct {
	shard   string
	cause   *pgconn.PgError
	byCheck bool // the ownership check refused a statement; cause.Detail may name the new owner
}

func conflict(shard, format string, args ...any) *conflictError {
	return &conflictError{shard: shard, cause: refuse(stateSerialization, "", format, args...)}
}

func (e *conflictError) Error() string { return "shard " + e.shard + ": " + e.cause.Message }
func (e *conflictError) Unwrap() error { return e.cause }

func isConflict(err error) bool {
	_, moved := errors.AsType[*conflictError](err)
	_, stale := errors.AsType[*shard.StaleViewError](err)
	return (moved || stale) && !errors.Is(err, shard.ErrOutcomeUnknown)
}

// waitedForCluster reports whether a lock timeout has struck in the guard or the fence. Those wait only for the locks
// of moves and ring changes, which the application knows nothing of. In every language the context names the functions.
func waitedForCluster(timeout *pgconn.PgError) bool {
	return strings.Contains(timeout.Where, "ringside.admit(") || strings.Contains(timeout.Where, "ringside.hold_view(")
}

// stateOf returns the SQLSTATE of err, or "" if it has none.
func stateOf(err error) string {
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok {
		return pg.Code
	}
	return ""
}

// forClient decides what a client is told of err. The result may be shared.
func forClient(err error) *pgconn.PgError {
	pg, fromServer := errors.AsType[*pgconn.PgError](err)
	routing, fromRouting := errors.AsType[*syntax.Error](err)
	_, down := errors.AsType[*shard.DownError](err)
	switch {
	case errors.Is(err, shard.ErrOutcomeUnknown):
		return refuse(stateOutcomeUnknown, "Check whether it is committed before you repeat it.",
			"the transaction may have been committed: %v", err)
	case isConflict(err):
		return refuse(stateSerialization, "Repeat the transaction.",
			"could not serialize access due to a change of the cluster: %v", err)
	case errors.Is(err, shard.ErrOverloaded):
		return refuse(stateNoSession, "", "%v", err)
	case down:
		return refuse(stateConnectionFailure, "", "%v", err)
	case fromServer:
		return pg
	case fromRouting:
		return refuse(routing.Code, routing.Hint, "%s", routing.Message)
	}
	return refuse(stateSystemError, "", "%v", err)
}

// appendReport appends an ErrorResponse, or a NoticeResponse for a severity below ERROR.
func appendReport(dst []byte, severity string, e *pgconn.PgError) []byte {
	report := pgproto3.ErrorResponse{
		Severity: severity, SeverityUnlocalized: severity, Code: e.Code, Message: e.Message, Detail: e.Detail,
		Hint: e.Hint, Position: e.Position, InternalPosition: e.InternalPosition, InternalQuery: e.InternalQuery,
		Where: e.Where, SchemaName: e.SchemaName, TableName: e.TableName, ColumnName: e.ColumnName,
		DataTypeName: e.DataTypeName, ConstraintName: e.ConstraintName, File: e.File, Line: e.Line, Routine: e.Routine,
	}
	if severity == e.SeverityUnlocalized {
		report.Severity = e.Severity // in the client's language
	}
	if severity != severityError && severity != severityFatal {
		return appendMessage(dst, (*pgproto3.NoticeResponse)(&report))
	}
	return appendMessage(dst, &report)
}

// appendMessage appends a message that is not on a hot path.
func appendMessage(dst []byte, m pgproto3.BackendMessage) []byte {
	encoded, err := m.Encode(dst)
	if err != nil { // only for a message of a gigabyte
		return appendReport(dst, severityError, refuse(stateLimitExceeded, "", "%v", err))
	}
	return encoded
}

// decodeError decodes an ErrorResponse.
func decodeError(m message) *pgconn.PgError {
	var report pgproto3.ErrorResponse
	if err := report.Decode(m[headerSize:]); err != nil {
		return refuse(stateProtocolViolation, "", "the shard sent a malformed error: %v", err)
	}
	return pgconn.ErrorResponseToPgError(&report)
}
