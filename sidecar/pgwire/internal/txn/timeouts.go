package txn

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/evloop"
	"ringside/internal/pgcatalog"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// A server measures three limits for each of its sessions. They are meant for the client, which may be busy on another
// shard, or have no session. So the sidecar measures them, and restarts the idle timers of the sessions that the client
// holds. Those strike only if the sidecar has stopped.

// The limits, as indexes of timeouts.
const (
	idleInTransaction = iota
	idleSession
	wholeTransaction // since PostgreSQL 17
)

var timeoutNames = [...]string{"idle_in_transaction_session_timeout", "idle_session_timeout", "transaction_timeout"}

// timeouts has a value for each limit; 0: none.
type timeouts [len(timeoutNames)]time.Duration

const terminating = "terminating connection due to "

// unknownTimeout is assumed of a limit from the statement that sets it to the end of its batch.
const unknownTimeout = 200 * time.Millisecond

var (
	showTimeout = ownAll("show "+timeoutNames[0], "show "+timeoutNames[1], "show "+timeoutNames[2])

	// defaultTimeoutsStatement returns each limit as the role $1 or the database has it, and as RESET would leave it.
	defaultTimeoutsStatement = wire.Own(`select p.name, (` + pgcatalog.LoginSettingSQL + `), p.reset_val
from pg_catalog.pg_settings p where p.name in ('` + strings.Join(timeoutNames[:], "', '") + `')`)

	errIdleInTransaction = sqlerr.Refuse(sqlerr.IdleTimeout, "", terminating+"idle-in-transaction timeout")
	errIdleSession       = sqlerr.Refuse(sqlerr.IdleSessionTimeout, "", terminating+"idle-session timeout")
	errLongTransaction   = sqlerr.Refuse(sqlerr.TransactionTimeout, "", terminating+"transaction timeout")
)

// defaultTimeouts takes the rows of defaultTimeoutsStatement. With postgres.idle_transaction, the sessions start with
// an idle limit of the sidecar's, which hides that of the server's configuration.
func defaultTimeouts(rows [][][]byte, cfg *Config) (t timeouts) {
	for _, row := range rows {
		switch i := slices.Index(timeoutNames[:], string(row[0])); {
		case row[1] != nil:
			t[i] = parseTimeout(string(row[1]))
		case i != idleInTransaction || cfg.IdleTransaction == 0:
			t[i] = parseTimeout(string(row[2]))
		}
	}
	return t
}

var timeoutUnits = map[string]time.Duration{
	"us": time.Microsecond, "": time.Millisecond, "ms": time.Millisecond, "s": time.Second, "min": time.Minute,
	"h": time.Hour, "d": 24 * time.Hour,
}

// parseTimeout reads a value that a server has accepted.
func parseTimeout(value string) time.Duration {
	value = strings.TrimSpace(value)
	number := strings.TrimRight(value, "dhimnsu ")
	n, _ := strconv.ParseFloat(number, 64)                         // 0 after an error
	if whole, err := strconv.ParseInt(number, 0, 64); err == nil { // also octal or hexadecimal
		n = float64(whole)
	}
	return time.Duration(n * float64(timeoutUnits[strings.TrimSpace(value[len(number):])])).Round(time.Millisecond)
}

// shortest returns the least of some limits, where 0 stands for none.
func shortest(limits ...time.Duration) (least time.Duration) {
	for _, d := range limits {
		if d > 0 && (least == 0 || d < least) {
			least = d
		}
	}
	return least
}

// watchdog follows the limits of one client.
type watchdog struct {
	c        *Client
	defaults timeouts  // of its role
	lasting  timeouts  // under the settings of
	of       *settings // nil: lasting is out of date

	// Of the present transaction.
	current  timeouts
	named    [len(timeoutNames)]bool // its statements have set the limit
	stale    bool                    // since current was read
	deadline time.Time               // zero: none

	timer *evloop.Timer // nil while it does not run
	due   time.Time
}

func (w *watchdog) setDefaults(defaults timeouts) { w.defaults, w.of = defaults, nil }

// between returns the limits outside a transaction.
func (w *watchdog) between() timeouts {
	if now := cmp.Or(w.c.settings, w.c.startup); now != w.of {
		w.of = now
		w.lasting = w.defaults
		for i, name := range timeoutNames {
			if value, set := now.values[name]; set {
				w.lasting[i] = parseTimeout(value)
			}
		}
	}
	return w.lasting
}

// begin follows the start of a transaction.
func (w *watchdog) begin() {
	if w.current = w.between(); w.current[wholeTransaction] > 0 {
		w.deadline = w.c.m.now().Add(w.current[wholeTransaction])
		w.arm()
	}
}

// end follows the end of a transaction, which may have changed the client's settings.
func (w *watchdog) end() {
	w.current = timeouts{}
	w.stale = false
	w.deadline = time.Time{}
	if clear(w.named[:]); len(w.c.held) > 0 {
		w.arm()
	}
}

// note takes the settings that a statement names. With nil it follows a rollback to a savepoint.
func (w *watchdog) note(settings []string) {
	for i, name := range timeoutNames {
		w.named[i] = w.named[i] || slices.Contains(settings, name)
		w.stale = w.stale || w.named[i]
	}
	if w.stale {
		w.arm()
	}
}

// knows reports whether current has a limit. A SET may be held back until the transaction has a session.
func (w *watchdog) knows(limit int) bool { return !w.stale || !w.named[limit] }

// ask follows the last statement of a batch in s. The caller passes the result to take once s has settled. SHOW takes
// no snapshot, so the transaction can still set its modes.
func (w *watchdog) ask(s *Session) (answers [len(timeoutNames)]*backend.Answer) {
	for i := range answers {
		if !w.knows(i) {
			answers[i] = s.Ask(showTimeout[i])
		}
	}
	return answers
}

func (w *watchdog) take(answers [len(timeoutNames)]*backend.Answer) {
	if !w.stale {
		return
	}
	for i, a := range answers {
		if a != nil {
			w.current[i] = parseTimeout(string(a.Rows[0][0]))
		}
	}
	if limit := w.current[wholeTransaction]; limit == 0 { // as on a server, a timer that runs is only ever stopped
		w.deadline = time.Time{}
	} else if w.deadline.IsZero() {
		w.deadline = w.c.m.now().Add(limit)
	}
	w.stale = false
	w.arm()
}

// serverLimit returns a time for which the client's sessions may surely idle; 0: any.
func (w *watchdog) serverLimit() time.Duration {
	own := shortest(w.between()[idleInTransaction], w.current[idleInTransaction])
	limit := shortest(w.c.m.cfg.IdleTransaction, own, w.pooledLimit())
	if w.stale {
		return shortest(limit, unknownTimeout)
	}
	return limit
}

// pooledLimit is serverLimit for a session outside a transaction. RESET may have left it with the role's limit.
func (w *watchdog) pooledLimit() time.Duration {
	return shortest(w.between()[idleSession], w.defaults[idleSession])
}

// arm has tick run in time. A busy client's timer is set once in each period, and not for each transaction.
func (w *watchdog) arm() {
	now := w.c.m.now()
	after := w.serverLimit() / 4
	if !w.deadline.IsZero() {
		after = shortest(after, max(w.deadline.Sub(now), 1))
	}
	switch due := now.Add(after); {
	case after == 0:
	case w.timer == nil:
		w.timer = w.c.m.deps.Runner.AfterFunc(after, w.tick)
		w.due = due
	case due.Before(w.due):
		w.timer.Reset(after)
		w.due = due
	}
}

// tick is called by the loop.
func (w *watchdog) tick() {
	c := w.c
	w.timer = nil
	if !w.deadline.IsZero() && !c.m.now().Before(w.deadline) {
		if w.deadline = (time.Time{}); !c.tx.committing && w.knows(wholeTransaction) {
			c.front.Disconnect(errLongTransaction)
		}
	}
	for _, s := range c.held {
		if s.Next() == s.watched && (s.kept && s.isIdle() || !s.isIdle() && !s.Committing()) {
			s.KeepAlive()
		}
		s.watched = s.Next()
	}
	if len(c.held) > 0 || !w.deadline.IsZero() {
		w.arm()
	}
}

func (w *watchdog) stop() {
	if w.timer != nil {
		w.timer.Stop()
	}
}

// IdleLimit returns how long the client's own settings let it idle after ReadyForQuery, and the error that it then
// gets. 0 stands for no limit.
func (c *Client) IdleLimit() (time.Duration, *pgconn.PgError) {
	switch w := &c.watchdog; {
	case !c.InBlock():
		return w.between()[idleSession], errIdleSession
	case w.knows(idleInTransaction):
		return w.current[idleInTransaction], errIdleInTransaction
	}
	return 0, nil
}
