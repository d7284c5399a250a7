package txn

import (
	"cmp"
	"slices"
	"time"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/ddl"
)

// This file tracks what functions, triggers and views do to a session. The schema tells the names of the settings that
// they change, and whether they may leave other state, such as a lock. The sidecar reads both from the session after
// the transaction. If code computes a setting's name, the sidecar cannot read it, so the client keeps the session until
// RESET ALL or DISCARD ALL.

// noteSessionChanges adds to the route of st, which s is about to run, the settings and the other state that its
// functions, triggers and views may change. If there are any, the transaction can no longer be restarted on another
// shard. It also records the names in st that the sidecar's copy of the system catalogs lacks, so that the copy is
// reloaded after the commit. If st is a PREPARE or defines a temporary object, what its code may change goes to
// Client.sessionCode.
func (r *Router) noteSessionChanges(s *Session, st *exec.Statement) {
	c := r.c
	tx := c.tx
	route := &r.route
	sets := route.Sets
	effects := st.Plan.Effects
	switch definesTemporary := effects.Has(bind.SessionState) && effects.Has(bind.Alters); {
	case effects.Has(bind.Prepares), definesTemporary && !st.Plan.IsBlock():
		c.sessionCode = c.sessionCode.With(tx.schema.SessionChangesIn(string(st.SQL)))
	case effects.Has(bind.Executes) || len(route.Missing) > 0:
		sets = sets.With(c.sessionCode)
	}
	if effects.Has(bind.Alters) {
		sets.State |= tx.schema.SessionChangesOnDDL().State
	}
	for _, name := range route.Missing {
		explained := s.HasTemporary(name) || c.m.code.absent[name] || r.isNewTable(name)
		if !explained && len(tx.settings.missing) < ddl.MaxRouted {
			tx.settings.missing = append(tx.settings.missing, name)
		}
	}
	if tx.ddl.MayAddCode() && !effects.Has(bind.Alters) {
		tx.settings.ranNewCode = true
	}
	if !sets.Any() {
		return
	}
	tx.pinned = true
	if route.Effects |= sets.State.Effects(); !sets.Settings() {
		return
	}
	route.Effects |= bind.ChangesSettings
	route.Settings = append(route.Settings, sets.Names...)
	if sets.Computed {
		route.Effects |= bind.UnnamedSettings
	}
	s.setsUnnamed = s.setsUnnamed || sets.Unnamed()
}

// functionStampStatement returns a shard's function stamp, a value that changes when its functions do.
var functionStampStatement = wire.Own("select ringside.function_stamp()")

// codeVersions tells whether the sidecar's schema is recent enough to know the code that a transaction has run.
type codeVersions struct {
	// stamps maps a shard's name to its last known function stamp, a value that changes when the shard's functions do.
	// The sidecar has loaded the system catalogs after reading each stamp, so it knows those functions.
	stamps map[string]string
	// absent is the set of names that the sidecar's copy of the system catalogs still lacked after a reload, such as
	// those of temporary tables. They cause no further reload after a commit, though routing may still need one.
	absent map[string]bool
	// reloadFailedAt is when a reload of the schema by the method refresh last failed, or zero if none has. That method
	// then tries none for reloadPause.
	reloadFailedAt time.Time
}

const (
	// maxAbsent is the number of absent names above which codeVersions forgets all that it knows.
	maxAbsent = 1024
	// reloadPause is how long no reload of the schema is tried after one has failed. Otherwise each transaction would
	// wait for system catalogs that cannot be read.
	reloadPause = time.Second
)

// functions returns the function stamp, a value that changes with a shard's functions, that s has given at the end of
// tx, or "" if it has given none. changed is true if tx may have called a function that the sidecar's copy of the
// system catalogs lacks, or has in an older version.
func (v *codeVersions) functions(tx *Transaction, s *Session) (stamp string, changed bool) {
	if tx.readback.answers(s, tx.readback.functions) {
		stamp = string(tx.readback.functions.Rows[0][0])
	}
	return stamp, tx.effects.Has(bind.Opaque) && (stamp == "" || stamp != v.stamps[s.Shard()])
}

// refresh reloads the sidecar's copy of the system catalogs if that may lack functions or triggers that tx has run in
// s, and then records the shard's function stamp. It reports false if a reload is needed, but fails or cannot be tried.
func (v *codeVersions) refresh(tx *Transaction, s *Session) bool {
	stamp, newFunctions := v.functions(tx, s)
	if !newFunctions && !tx.settings.ranNewCode && len(tx.settings.missing) == 0 {
		return true
	}
	m := tx.m
	if m.now().Sub(v.reloadFailedAt) < reloadPause || m.deps.Shards.Down(m.topology().Home()) != nil {
		return false
	}
	m.Schemas.Want()
	if tx.c.reloadSchema() != nil {
		v.reloadFailedAt = m.now()
		return false
	}
	if v.stamps == nil || len(v.absent) > maxAbsent {
		v.stamps = map[string]string{}
		v.absent = map[string]bool{}
	}
	v.stamps[s.Shard()] = cmp.Or(stamp, v.stamps[s.Shard()])
	return true
}

// reviewCode finds the settings and the other state that functions or triggers may have changed in s although the
// sidecar's copy of the system catalogs did not say so, and has them read from the session. If the names of the
// settings cannot be known, it marks s so that the client keeps it. Call it after the commit. It reloads an outdated
// copy, and examines the statements again by the new one. Without that:
//
//  1. A migration that passes no sidecar creates or replaces set_tenant.
//  2. A client calls it. The schema knows of no setting there, so the sidecar does not read app.tenant.
//  3. The session goes to another client, and the tenant is lost.
func (tx *Transaction) reviewCode(s *Session) {
	versions := &tx.m.code
	loaded := versions.refresh(tx, s)
	schema := tx.m.Schemas.Current(tx.m.topology())
	hadMissing := len(tx.settings.missing) > 0
	if !loaded || schema == nil {
		if hadMissing && tx.effects.Has(bind.Opaque) {
			s.setsUnnamed = true
		}
		return
	}
	overflowed := tx.routed.Overflowed() && schema != tx.schema
	// tx.routed may lack what was run: EXECUTE runs a statement of an earlier transaction, and a FunctionCall has no
	// text.
	unlisted := overflowed || tx.effects.Has(bind.Executes) || tx.lastPlan == functionCall.Plan
	var sets bind.SessionChanges
	if unlisted {
		all := schema.AllSessionChanges()
		sets = bind.SessionChanges{State: all.State, Names: all.Names}
	}
	if tx.effects.Has(bind.Alters) {
		sets = sets.With(schema.SessionChangesOnDDL())
	} else if tx.effects.Has(bind.Opaque) {
		// A function may have run DDL. Only the named settings count, since that is too little reason to make each
		// caller keep its session.
		sets = sets.With(bind.SessionChanges{Names: schema.SessionChangesOnDDL().Names})
	}
	if schema != tx.schema || hadMissing {
		for _, st := range tx.routed.Statements() {
			was, _ := st.SessionChanges(tx.schema)
			is, missing := st.SessionChanges(schema)
			// noteSessionChanges has already handled what the old schema knew.
			is.RunsGivenSQL = is.RunsGivenSQL && !was.RunsGivenSQL
			is.Computed = is.Computed && !was.Computed
			sets = sets.With(is)
			if hadMissing {
				for _, name := range missing {
					versions.absent[name] = true
				}
			}
		}
	}
	if sets.State != 0 {
		tx.effects |= bind.HiddenState
	}
	if !sets.Settings() {
		return
	}
	asked := len(tx.settings.custom)
	tooMany := tx.settings.note(sets.Names, true, tx.c.settings) != nil
	s.setsUnnamed = s.setsUnnamed || sets.Unnamed() || tooMany
	tx.effects |= bind.ChangesSettings
	if len(tx.settings.custom) > asked {
		tx.readback.settings = nil
	}
}

// keepUnnamed records whether s may have settings whose names the sidecar does not know, as when a function computes
// them at run time. Those cannot be copied to another session, so the client must then keep s. Call it after the
// commit.
func (tx *Transaction) keepUnnamed(s *Session) {
	has := s.setsUnnamed || (s.hasUnnamed && !tx.settings.resetsAll)
	if has != s.hasUnnamed {
		s.hasUnnamed = has
		// This makes inspect decide anew whether the client keeps the session.
		tx.effects |= bind.SessionState
	}
}

// refuseWithoutUnnamed returns a "not supported" error (0A000) if the client's session on another shard than the given
// one may have a setting whose name a function has computed at run time. The sidecar does not know that name, and so
// could not copy the setting to a session on shard.
func (c *Client) refuseWithoutUnnamed(shard string) error {
	i := slices.IndexFunc(c.held, func(s *Session) bool { return s.hasUnnamed && s.Shard() != shard })
	if i < 0 {
		return nil
	}
	return sqlerr.Refuse(sqlerr.NotSupported, "Send DISCARD ALL, and name the setting by a literal. If a function sets "+
		"none that later statements read, give it the comment 'ringside: local'.",
		"the connection may have a setting with a computed name on %s, which cannot be given to another shard",
		c.held[i].Shard())
}
