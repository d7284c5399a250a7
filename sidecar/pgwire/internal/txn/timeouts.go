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

// A server measures three timeouts for each of its sessions. They are meant for the client, which may be busy on
// another shard, or have no session. So the sidecar measures them for the client, and keeps restarting the servers'
// idle timers in the sessions that the client holds. Those timers expire only if the sidecar has stopped.

// The three timeouts, as indexes of timeouts and timeoutNames.
const (
	// idleInTransaction is the index of idle_in_transaction_session_timeout.
	idleInTransaction = iota
	// idleSession is the index of idle_session_timeout.
	idleSession
	// wholeTransaction is the index of transaction_timeout, which exists since PostgreSQL 17.
	wholeTransaction
)

// timeoutNames has the name of the PostgreSQL setting for each of the three timeouts.
var timeoutNames = [...]string{"idle_in_transaction_session_timeout", "idle_session_timeout", "transaction_timeout"}

// timeouts has a duration for each of the settings in timeoutNames. 0 means no limit.
type timeouts [len(timeoutNames)]time.Duration

// terminating is how a server's message begins when a timeout ends the connection.
const terminating = "terminating connection due to "

// unknownTimeout is the value that the sidecar assumes for a timeout from the statement that sets it until the end of
// that batch, when it reads the real one.
const unknownTimeout = 200 * time.Millisecond

var (
	// showTimeout has a SHOW statement for each of the settings in timeoutNames.
	showTimeout = ownAll("show "+timeoutNames[0], "show "+timeoutNames[1], "show "+timeoutNames[2])

	// defaultTimeoutsStatement returns a row for each timeout: its name, its default for the role $1 or the database,
	// and the value that RESET would give it.
	defaultTimeoutsStatement = wire.Own(`select p.name, (` + pgcatalog.LoginSettingSQL + `), p.reset_val
from pg_catalog.pg_settings p where p.name in ('` + strings.Join(timeoutNames[:], "', '") + `')`)

	// errIdleInTransaction ends a client that has exceeded idle_in_transaction_session_timeout.
	errIdleInTransaction = sqlerr.Refuse(sqlerr.IdleTimeout, "", terminating+"idle-in-transaction timeout")
	// errIdleSession ends a client that has exceeded idle_session_timeout.
	errIdleSession = sqlerr.Refuse(sqlerr.IdleSessionTimeout, "", terminating+"idle-session timeout")
	// errLongTransaction ends a client that has exceeded transaction_timeout.
	errLongTransaction = sqlerr.Refuse(sqlerr.TransactionTimeout, "", terminating+"transaction timeout")
)

// defaultTimeouts returns a role's default timeouts, given the rows of defaultTimeoutsStatement. With
// postgres.idle_transaction, the sessions start with an idle limit of the sidecar's, which hides that of the server's
// configuration.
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

// timeoutUnits maps each unit that a timeout's value may have to its duration. A value without a unit is in
// milliseconds.
var timeoutUnits = map[string]time.Duration{
	"us": time.Microsecond, "": time.Millisecond, "ms": time.Millisecond, "s": time.Second, "min": time.Minute,
	"h": time.Hour, "d": 24 * time.Hour,
}

// parseTimeout returns the duration for the text of a timeout that a server has accepted, such as "5s".
func parseTimeout(value string) time.Duration {
	value = strings.TrimSpace(value)
	number := strings.TrimRight(value, "dhimnsu ")
	n, _ := strconv.ParseFloat(number, 64)                         // The result is 0 after an error.
	if whole, err := strconv.ParseInt(number, 0, 64); err == nil { // A server accepts octal and hexadecimal too.
		n = float64(whole)
	}
	return time.Duration(n * float64(timeoutUnits[strings.TrimSpace(value[len(number):])])).Round(time.Millisecond)
}

// shortest returns the least of the limits, where 0 means no limit.
func shortest(limits ...time.Duration) (least time.Duration) {
	for _, d := range limits {
		if d > 0 && (least == 0 || d < least) {
			least = d
		}
	}
	return least
}

// watchdog measures the idle and transaction timeouts of one client. It also keeps the servers from ending the client's
// sessions as idle while the client works elsewhere.
type watchdog struct {
	// c is the client whose timeouts are measured.
	c *Client
	// defaults are the default timeouts of the client's role.
	defaults timeouts
	// lasting caches the client's timeouts outside a transaction: the role's defaults, overridden by the client's
	// settings.
	lasting timeouts
	// computedFrom points to the client's settings from which lasting was computed. It is nil if lasting must be
	// computed again.
	computedFrom *settings

	// current are the timeouts in the present transaction, as last read. They are zero between transactions.
	current timeouts
	// named is true for each of the idle and transaction timeouts in timeoutNames that a statement of the present
	// transaction has set.
	named [len(timeoutNames)]bool
	// stale is true if the transaction may have changed a timeout since the field current was last read from a session.
	stale bool
	// deadline is when the present transaction exceeds its transaction_timeout. It is zero if there is no limit.
	deadline time.Time

	// timer is the pending call of tick, which enforces transaction_timeout and keeps the servers from ending the
	// client's sessions as idle. It is nil if no call is pending.
	timer *evloop.Timer
	// due is when the timer next fires, to check transaction_timeout and to restart the servers' idle timers.
	due time.Time
}

// setDefaults stores the default timeouts of the client's role, and discards what was computed from the old ones.
func (w *watchdog) setDefaults(defaults timeouts) {
	w.defaults = defaults
	w.computedFrom = nil
}

// outsideTransaction returns the client's timeouts outside a transaction.
func (w *watchdog) outsideTransaction() timeouts {
	if now := cmp.Or(w.c.settings, w.c.startup); now != w.computedFrom {
		w.computedFrom = now
		w.lasting = w.defaults
		for i, name := range timeoutNames {
			if value, set := now.values[name]; set {
				w.lasting[i] = parseTimeout(value)
			}
		}
	}
	return w.lasting
}

// begin gives a new transaction the client's timeouts, and starts its transaction_timeout if there is one.
func (w *watchdog) begin() {
	if w.current = w.outsideTransaction(); w.current[wholeTransaction] > 0 {
		w.deadline = w.c.m.now().Add(w.current[wholeTransaction])
		w.arm()
	}
}

// end forgets the timeouts of a transaction that has ended. If the client keeps sessions, it sets the timer again,
// since the transaction may have changed the client's settings.
func (w *watchdog) end() {
	w.current = timeouts{}
	w.stale = false
	w.deadline = time.Time{}
	if clear(w.named[:]); len(w.c.held) > 0 {
		w.arm()
	}
}

// note marks the timeouts among settings, the names that a statement changes, as needing to be read again. Call it with
// nil after a rollback to a savepoint, which may have undone earlier changes.
func (w *watchdog) note(settings []string) {
	for i, name := range timeoutNames {
		w.named[i] = w.named[i] || slices.Contains(settings, name)
		w.stale = w.stale || w.named[i]
	}
	if w.stale {
		w.arm()
	}
}

// knows reports whether the sidecar has the transaction's present value for the timeout with the index limit. A new
// value is unknown until a session is asked, and a SET may be held back until the transaction has a session.
func (w *watchdog) knows(limit int) bool { return !w.stale || !w.named[limit] }

// ask sends s a SHOW for each timeout whose value is unknown, after the last statement of a batch. The caller passes
// the pending answers to take once s has settled. SHOW takes no snapshot, so the transaction can still set its modes.
func (w *watchdog) ask(s *Session) (answers [len(timeoutNames)]*backend.Answer) {
	for i := range answers {
		if !w.knows(i) {
			answers[i] = s.Ask(showTimeout[i])
		}
	}
	return answers
}

// take stores the transaction's idle and transaction timeouts from answers, the results of the SHOW statements that ask
// has sent. It then adjusts the deadline for transaction_timeout, and the timer.
func (w *watchdog) take(answers [len(timeoutNames)]*backend.Answer) {
	if !w.stale {
		return
	}
	for i, a := range answers {
		if a != nil {
			w.current[i] = parseTimeout(string(a.Rows[0][0]))
		}
	}
	// As on a server, a new transaction_timeout can start or stop the timer, but does not change one that runs.
	if limit := w.current[wholeTransaction]; limit == 0 {
		w.deadline = time.Time{}
	} else if w.deadline.IsZero() {
		w.deadline = w.c.m.now().Add(limit)
	}
	w.stale = false
	w.arm()
}

// serverLimit returns the shortest idle timeout by which a server may end one of the client's sessions. 0 means no
// limit. While a changed timeout has not been read, the result is at most unknownTimeout.
func (w *watchdog) serverLimit() time.Duration {
	own := shortest(w.outsideTransaction()[idleInTransaction], w.current[idleInTransaction])
	limit := shortest(w.c.m.cfg.IdleTransaction, own, w.pooledLimit())
	if w.stale {
		return shortest(limit, unknownTimeout)
	}
	return limit
}

// pooledLimit returns a time for which a session with the client's settings can surely idle outside a transaction. 0
// means no limit. The role's default counts too, since RESET may have left the session with that.
func (w *watchdog) pooledLimit() time.Duration {
	return shortest(w.outsideTransaction()[idleSession], w.defaults[idleSession])
}

// arm sets the timer so that tick runs well before a server's idle timeout, and no later than the transaction's
// deadline. It never postpones the timer. So a busy client's timer is set once in each period, and not for each
// transaction.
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

// tick disconnects a client whose transaction has exceeded transaction_timeout, unless the transaction is already
// ending or has set a new value that is not read yet. It also restarts the servers' idle timers in the client's
// sessions that were not used since the last tick, and sets the timer again. The event loop calls it.
func (w *watchdog) tick() {
	c := w.c
	w.timer = nil
	if !w.deadline.IsZero() && !c.m.now().Before(w.deadline) {
		if w.deadline = (time.Time{}); !c.tx.committing && w.knows(wholeTransaction) {
			c.front.Disconnect(errLongTransaction)
		}
	}
	for _, s := range c.held {
		if s.Next() == s.positionAtTick && (s.kept && s.isIdle() || !s.isIdle() && !s.Committing()) {
			s.KeepAlive()
		}
		s.positionAtTick = s.Next()
	}
	if len(c.held) > 0 || !w.deadline.IsZero() {
		w.arm()
	}
}

// stop cancels the timer that enforces the client's transaction_timeout and keeps its sessions from timing out as idle.
// Call it when the client is removed.
func (w *watchdog) stop() {
	if w.timer != nil {
		w.timer.Stop()
	}
}

// IdleLimit returns how long the client's own settings let it idle after ReadyForQuery, and the error that ends it
// after that time. 0 means no limit, or that the transaction has set a limit which the sidecar has not read yet.
func (c *Client) IdleLimit() (time.Duration, *pgconn.PgError) {
	switch w := &c.watchdog; {
	case !c.InBlock():
		return w.outsideTransaction()[idleSession], errIdleSession
	case w.knows(idleInTransaction):
		return w.current[idleInTransaction], errIdleInTransaction
	}
	return 0, nil
}
