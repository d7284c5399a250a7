package exec

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/sqlerr"
)

const (
	// errorWait is how long a failed load waits for the other shards, which may fail in an earlier line.
	errorWait = time.Second
	// noLine ranks an error that is about no line, such as that of a foreign key, behind the others.
	noLine = math.MaxInt64
)

// errShardFailed stands for the error that one of a loader's sessions has.
var errShardFailed = errors.New("COPY has failed on a shard")

// lineError is an error with the line of the client's data that it is about.
type lineError struct {
	error
	line int64
}

// at gives an error of the sidecar's own the context that a server would.
func (l *loader) at(line int64, err error) error {
	report := *sqlerr.ForClient(err)
	report.Where = fmt.Sprintf("COPY %s, line %d", l.st.Table, line)
	return lineError{&report, line}
}

// stop ends every shard's COPY after cause, and returns the error for the client. As with one server, that is the error
// of the earliest line.
func (l *loader) stop(cause error) error {
	for _, t := range l.targets {
		t.close(false)
	}
	first, hasLine := errors.AsType[lineError](cause)
	if !hasLine && cause != errShardFailed {
		return cause
	}
	l.x.Task.WaitAtMost(errorWait, func() bool {
		return l.x.Task.Interrupted() != nil ||
			!slices.ContainsFunc(l.targets, func(t *target) bool { return t.session.Busy() })
	})
	for _, t := range l.targets {
		if e := l.errorOf(t); e.error != nil && (first.error == nil || e.line <= first.line && e.line != noLine) {
			first = e
		}
	}
	if first.error == nil {
		return cause
	}
	return first.error
}

// errorOf takes a shard's error, unless that only answers CopyFail, and gives it the client's line number.
func (l *loader) errorOf(t *target) lineError {
	err := t.session.TakeError()
	pg, ok := errors.AsType[*pgconn.PgError](err)
	switch {
	case !ok || t.stream == nil:
		return lineError{err, noLine}
	case pg.Code == sqlerr.Cancelled && pg.Routine == "CopyGetData":
		return lineError{}
	}
	where, line, understood := t.stream.Renumber(pg.Where, l.st.Table)
	if pg.Where = where; !understood && strings.Contains(where, "COPY") {
		pg.Where += fmt.Sprintf("\nline numbers count only the rows that shard %s has got", t.session.Shard())
	}
	line = cmp.Or(line, noLine)
	return lineError{err, line}
}
