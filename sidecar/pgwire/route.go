package pgwire

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/sidecar/topology"
)

// This file takes a statement to its session: locate says where, choose attaches, and admit prepares the session.

const (
	// topologyPoll is how often a worker looks whether the sidecar has caught up with the home shard.
	topologyPoll = 5 * time.Millisecond
	// maxSetNames bounds the custom settings of a client.
	maxSetNames = 256
	// pinning are the effects that a transaction cannot take along to another shard.
	pinning = bind.Writes | bind.Locks | bind.SessionState | bind.Unlocks | bind.Alters |
		bind.DeclaresCursor | bind.CopyIn
)

var noParams bind.Params

func (w *worker) standingOverride() override {
	if tx := w.c.tx; tx != nil && (tx.override.shard != "" || tx.override.key != nil) {
		return tx.override
	}
	return override{shard: w.c.shard}
}

// locate routes a statement into w.route, and places it under the present topology.
func (w *worker) locate(st *statement, params *bind.Params) (placement, error) {
	c, tx, r := w.c, w.transaction(), &w.route
	if tx.pathStale && tx.backend != nil && st.plan.Kind != plan.Set && needsSchema(w.e.deps.Topology.Current()) {
		if err := w.readSearchPath(tx.backend); err != nil {
			return placement{}, err
		}
	}
	for reloaded := false; ; {
		t := w.e.deps.Topology.Current()
		if schema := w.e.schemas.Current(t); schema != nil {
			if tx.schema = cmp.Or(tx.schema, schema); !w.e.fences.route(&tx.routed, st.plan) {
				return placement{}, errFenced(t.Home())
			}
			if err := st.plan.Route(schema, &c.dialect.session, &st.scanned, params, r); err != nil {
				return placement{}, err
			}
			// The name may be of a view that another sidecar has just made.
			if !r.Unknown || reloaded || t.HomeOwnsAll() || tx.changedSchema {
				return w.placeRoute(t, st)
			}
		}
		if err := errors.Join(w.interrupted(), w.reloadSchema()); err != nil {
			return placement{}, err
		}
		reloaded = true
	}
}

// needsSchema reports whether the meaning of a name can decide where a statement runs, or behind which check.
func needsSchema(t *topology.Topology) bool {
	return len(t.Shards) > 1 ||
		slices.ContainsFunc(t.Tables(), func(table topology.Table) bool { return table.Column != "" || table.MayHaveCopies() })
}

func (w *worker) reloadSchema() (err error) {
	reload := w.e.schemas.Reload
	if w.primary() != nil {
		reload = w.e.reloadSchemaInTime
	}
	w.offload(func(ctx context.Context) { err = reload(ctx) })
	return err
}

// placeRoute is place with what only the client's history tells.
func (w *worker) placeRoute(t *topology.Topology, st *statement) (placement, error) {
	c, r, effects := w.c, &w.route, st.plan.Effects
	switch {
	case effects.Has(bind.UsesCursor) && c.cursors[st.plan.Name] != "":
		return placement{shard: c.cursors[st.plan.Name], reason: "the cursor is there"}, nil
	case effects.Has(bind.UsesCursor) && !effects.Has(bind.Writes):
		return placement{}, nil // a function has opened it, in the transaction's session
	case effects.Has(bind.Executes) && c.preparedOnAll:
		r.Target, r.Reason, r.Hint = plan.AllRows, "PREPARE has named a sharded table", "Let the driver prepare it."
	case r.Unknown && c.tx.alteredSharded && r.Target != plan.EveryShard:
		r.Target, r.Reason, r.Hint = plan.AllRows, "it names what this transaction has created", "Commit first."
		r.Method = plan.NoMethod
	}
	for _, be := range c.backends {
		st.plan.Hide(be.temporary, r)
	}
	p, err := place(t, r, overrideOf(st.scanned.Hint), w.standingOverride())
	if retry := &w.batch.retry; p.check == checkKeys && p.shard == retry.from && t.ShardIndex(retry.to) >= 0 {
		p.shard = retry.to
	}
	return p.withPolicies(t, r.Policies), err
}

// choose attaches the transaction to the session in which a statement runs.
func (w *worker) choose(st *statement, params *bind.Params) (*backend, placement, error) {
	tx := w.transaction()
	if err := tx.usable(); err != nil {
		return nil, placement{}, err
	}
	p, err := w.locate(st, params)
	if err == nil && p.check == checkHome && w.behind(p.shard) {
		if err = w.catchUp(p.shard); err == nil {
			p, err = w.locate(st, params)
		}
	}
	if err != nil {
		return nil, p, w.invalidOr(st, err)
	}
	err = w.confirmChanges()
	var be *backend
	switch home := w.e.deps.Topology.Current().Home(); {
	case err != nil:
	case w.route.Switching && st.plan.Effects.Has(bind.Writes):
		err = conflict(p.shard, "the table's rows are being distributed")
	case p.shard == "" && (w.route.Catalog || onShard(tx.others, home) != nil) &&
		!st.plan.Effects.Has(bind.UsesCursor):
		be, err = w.attach(home) // whose OIDs and clock the client has seen
	case p.shard == "":
		be, err = w.attachAnywhere()
	default:
		be, err = w.attach(p.shard)
	}
	if err == nil {
		err = w.interrupted()
	}
	return be, p, err
}

// behind reports whether a shard has been heard at a later epoch than the sidecar's.
func (w *worker) behind(name string) bool {
	view, _ := w.e.deps.Shards.Confirmation(name).View()
	return view.Epoch > w.e.deps.Topology.Current().Epoch
}

// catchUp waits for the topology that a shard is at, in which a home table may be sharded.
func (w *worker) catchUp(name string) error {
	w.e.deps.Suspect()
	for end := w.e.loop.Now().Add(w.e.cfg.QueryWait); w.behind(name); {
		if w.e.loop.Now().After(end) {
			w.batch.mark.valid = false
			return conflict(name, "the sidecar has not learnt the topology that the shard is at")
		}
		if err := w.sleep(topologyPoll); err != nil {
			return err
		}
	}
	return nil
}

// admit sends what must come before a statement in its session, and notes what the statement may do. arguments are
// those of its Bind.
func (w *worker) admit(be *backend, st *statement, p placement, arguments []byte) error {
	c, tx, effects := w.c, w.c.tx, st.plan.Effects
	if err := cmp.Or(w.watchSequences(be, st), w.noteEffects(st)); err != nil {
		return err
	}
	mayWrite := effects.Has(bind.Writes | bind.Alters | bind.Unlocks)
	spreads := p.method != plan.NoMethod
	if w.batch.block || spreads || mayWrite && !effects.Has(bind.NoTransaction) {
		tx.wrap()
	}
	setsOnly := w.route.Target == plan.Anywhere && effects.Has(bind.ChangesSettings|bind.LocalSettings)
	if spreads || effects.Has(pinning) || tx.explicit && p.shard != "" {
		tx.pinned = true
	}
	if setsOnly {
		tx.record(st, arguments)
	} else if effects.Has(maySet | bind.LocalSettings) {
		tx.noteUnrecorded(w.route.Settings)
	}
	if !spreads {
		be.effects |= effects
	}
	w.limitLockWaits(be)
	if effects.Has(bind.SessionState) {
		w.batch.mark.valid = false // a rollback does not release a session lock
	}
	if effects.Has(bind.DeclaresCursor) {
		c.noteCursor(st.plan.Name, be.shard)
	}
	if effects.Has(bind.Prepares) {
		c.hasPreparedInSQL, c.preparedOnAll = true, c.preparedOnAll || p.check == checkAll
	}
	if effects.Has(bind.Alters) && tx.open() {
		be.run(guardNowStatement, noArguments, discard)
	}
	if effects.Has(bind.Unlocks) {
		be.run(holdSlotStatement, slotArguments(be), discard)
	}
	p, err := tx.ddl.addPolicies(w, be, st, p)
	if err != nil {
		return err
	}
	if err := w.refusePolicies(be, p.policies); err != nil {
		return err
	}
	if tx.routed.outdated { // while the statement waited for its session
		return errFenced(be.shard)
	}
	w.sendCheck(be, p)
	w.e.counts.queries++
	return nil
}

// noteEffects adds what a routed statement may do to its transaction.
func (w *worker) noteEffects(st *statement) error {
	tx, effects := w.c.tx, st.plan.Effects
	tx.effects |= effects
	for _, name := range w.route.Settings {
		if changesSearchPath(name) {
			tx.pathChanged, tx.pathStale = true, true
		}
		tx.ownLockTimeout = tx.ownLockTimeout || name == lockTimeout
		if !effects.Has(bind.ChangesSettings) || !isCustom(name) || slices.Contains(tx.settings, name) {
			continue
		}
		if _, has := w.c.settings.values[name]; !has && len(tx.settings)+len(w.c.settings.values) >= maxSetNames {
			return refuse(stateLimitExceeded, "Use SET LOCAL.", "a client can have at most %d settings", maxSetNames)
		}
		tx.settings = append(tx.settings, strings.Clone(name))
	}
	return nil
}

// noteCursor remembers a cursor's shard. Names of closed cursors stay until there are many, or the session is released.
func (c *client) noteCursor(name, shard string) {
	if c.cursors == nil || len(c.cursors) >= c.engine.cfg.MaxStatements {
		c.cursors = map[string]string{}
	}
	c.cursors[name] = shard
}

// afterStatement sends what must follow a statement in its session, and runs a COPY FROM STDIN that it has begun.
func (w *worker) afterStatement(be *backend, st *statement) error {
	if st.plan.Effects.Has(bind.CopyIn) {
		if err := w.copyIn(be); err != nil {
			return err
		}
	}
	if st.plan.Effects.Has(bind.Unlocks) {
		be.run(retakeSlotStatement, appendArguments(nil, slotOf(be), markOf(be)), discard)
	}
	return nil
}
