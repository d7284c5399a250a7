package pgwire

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
)

// This file extends a transaction to further shards, and keeps its sessions alike. A session runs the steps of the
// prelude when it is next used: it does nothing meanwhile, so a savepoint that is set late covers the same work.

var errPreludeOverflow = refuse(stateNotSupported, "Release savepoints sooner, or split the transaction.",
	"the transaction has too many savepoints and settings to repeat them on another shard")

// switchTo makes the session on a shard the current one of a pinned transaction.
func (w *worker) switchTo(shard string) (*backend, error) {
	tx := w.c.tx
	tx.wrap() // or Sync would commit
	if err := w.leaveCurrent(); err != nil {
		return nil, err
	}
	be, err := w.include(shard)
	if err != nil {
		return nil, err
	}
	tx.others[slices.Index(tx.others, be)], tx.backend = tx.backend, be
	return be, nil
}

// leaveCurrent waits for all that the current session owes, before another one answers the client.
func (w *worker) leaveCurrent() error {
	if err := w.confirm(w.c.tx.backend); err != nil {
		return err
	}
	w.batch.checked = time.Time{}
	return w.carrySettings()
}

// enlist returns the transaction's sessions on the shards, for the statement of x. It may have sent them messages that
// they have not answered.
func (x *execution) enlist(shards ...string) ([]*backend, error) {
	w := x.worker()
	sessions := make([]*backend, len(shards))
	for i, shard := range shards {
		be, err := w.include(shard)
		if err != nil {
			return nil, err
		}
		sessions[i], be.effects = be, be.effects|x.statement.plan.Effects&(bind.Writes|bind.Locks)
	}
	for _, be := range sessions {
		w.limitLockWaits(be)
	}
	return sessions, w.interrupted()
}

// include returns the transaction's session on a shard, and sends it the steps that it lacks.
func (w *worker) include(shard string) (*backend, error) {
	tx := w.c.tx
	if tx.backend.shard == shard {
		return tx.backend, nil
	}
	if tx.overflowed {
		return nil, errPreludeOverflow
	}
	if be := onShard(tx.others, shard); be != nil {
		if tx.wrapped && be.status == statusIdle && !be.busy() { // it joined for a statement that cannot be wrapped
			be.run(beginStatement, noArguments, discard)
		}
		tx.replay(be)
		return be, nil
	}
	be, err := w.acquireConfigured(shard, w.c.settings)
	if err != nil {
		return nil, err
	}
	tx.others = append(tx.others, be)
	w.join(be)
	return be, nil
}

// settleAll settles sessions in one round trip, and returns the first error.
func (w *worker) settleAll(sessions []*backend) (first error) {
	for _, be := range sessions {
		if be.unsynced && !be.copying {
			be.sync()
		}
	}
	for _, be := range sessions {
		first = cmp.Or(first, w.settle(be))
	}
	return first
}

// catchUpOthers has every session run the prelude now, as it must to give up the locks of after a savepoint.
func (w *worker) catchUpOthers() error {
	tx := w.c.tx
	if len(tx.others) > 0 && tx.overflowed {
		return errPreludeOverflow
	}
	for _, be := range tx.others {
		tx.replay(be)
	}
	return w.settleAll(tx.others)
}

// forgetSavepoint follows a RELEASE. It takes the savepoint out of the prelude if nothing else was recorded since, so
// that a transaction may set and release any number of them.
func (w *worker) forgetSavepoint(name string) error {
	tx := w.c.tx
	first := releasedFrom(tx.prelude, name)
	if first < 0 || tx.overflowed || w.repeatable() {
		return nil
	}
	for _, be := range tx.others {
		if be.replayed > first {
			tx.replay(be)
		}
	}
	if err := w.settleAll(tx.others); err != nil {
		return err
	}
	for _, be := range tx.sessions() {
		be.replayed = min(be.replayed, first)
	}
	for _, s := range tx.prelude[first:] {
		tx.preludeSize -= sizeOfStep(s.statement, s.arguments)
	}
	tx.prelude = slices.Delete(tx.prelude, first, len(tx.prelude))
	return nil
}

// releasedFrom returns the index from which a prelude has only one savepoint, rollbacks to it and its release; or -1.
func releasedFrom(prelude []step, name string) int {
	for i := len(prelude) - 2; i >= 0; i-- {
		switch st := prelude[i].plan; {
		case st == nil || st.Name != name:
			return -1
		case st.Kind == plan.Savepoint:
			return i
		case st.Kind != plan.RollbackTo:
			return -1
		}
	}
	return -1
}

// noteUnrecorded notes that a statement which the prelude cannot repeat may change settings, such as the named ones.
func (tx *transaction) noteUnrecorded(names []string) {
	tx.unrecorded = true
	for _, name := range names {
		if isCustom(name) && len(tx.carried) < maxSetNames && !slices.Contains(tx.carried, name) {
			tx.carried = append(tx.carried, strings.Clone(name))
		}
	}
}

// carrySettings adds to the prelude what a function may have set in the current session. Otherwise a tenant that it
// has set for row security would hold on one shard only.
func (w *worker) carrySettings() error {
	tx, t := w.c.tx, w.e.deps.Topology.Current()
	if !tx.unrecorded || tx.backend == nil || !tx.open() || len(t.Shards) == 1 {
		return nil
	}
	names := append([]string{role}, tx.carried...)
	if schema := cmp.Or(w.e.schemas.Current(t), tx.schema); schema != nil {
		names = append(names, schema.Settings()...)
	}
	rows, err := w.fetch(tx.backend, settingsStatement, binaryArray(oidBytea, names))
	if err != nil {
		return err
	}
	values := map[string]string{}
	for _, row := range rows {
		values[string(row[0])] = string(row[1])
	}
	// A setting that is as the client has it is left out at first: a role that is set may lack the right to set it.
	sql := setSQL(values, true, func(name string) bool {
		was, known := tx.carriedValues[name]
		if !known {
			was = w.c.settings.values[name]
		}
		return values[name] != was && !(name == role && values[name] == "none" && was == "") &&
			!strings.HasPrefix(name, "ringside.")
	})
	if tx.unrecorded, tx.carriedValues = false, values; sql != "" {
		tx.record(&statement{sql: []byte(sql)}, noArguments)
	}
	return nil
}

var limitLockWaitsStatement = ownStatement(`select pg_catalog.set_config('lock_timeout', $1::pg_catalog.text, true)
where pg_catalog.current_setting('lock_timeout') operator(pg_catalog.=) '0'`)

// limitLockWaits ends a deadlock that no server can see, unless the client has a limit of its own:
//
//  1. A locks a row on s1, and B one on s2.
//  2. A waits on s2 for B, and B on s1 for A.
func (w *worker) limitLockWaits(be *backend) {
	tx := w.c.tx
	if len(tx.others) == 0 || be.limited || !tx.effects.Has(bind.Writes|bind.Locks) ||
		tx.effects.Has(bind.Alters) || tx.ownLockTimeout || w.c.settings.values[lockTimeout] != "" {
		return
	}
	// Each session has its own limit, so that one of the two transactions goes on.
	wait := w.e.cfg.QueryWait + rand.N(w.e.cfg.QueryWait/4+1)
	be.limited = true
	be.run(limitLockWaitsStatement, appendArguments(nil, strconv.AppendInt(nil, wait.Milliseconds(), 10)), discard)
}

func suspectedDeadlock(be *backend, timeout *pgconn.PgError) *pgconn.PgError {
	err := refuse(stateDeadlock, "Repeat the transaction. To wait longer, set lock_timeout.",
		"deadlock suspected: the transaction uses several shards, and has waited too long for a lock on %s", be.shard)
	err.Where = timeout.Where
	return err
}
