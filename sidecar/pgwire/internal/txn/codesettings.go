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

// This file follows the settings that functions, triggers and views change. The schema tells their names, for which
// the session is then asked. If code computes a name, the client keeps the session until RESET ALL or DISCARD ALL.

// noteCodeSettings adds to the route what the statement's code may set. s is about to run it.
func (r *Router) noteCodeSettings(s *Session, st *exec.Statement) {
	c, tx, route := r.c, r.c.tx, &r.route
	sets := route.Sets
	effects := st.Plan.Effects
	switch definesTemporary := effects.Has(bind.SessionState) && effects.Has(bind.Alters); {
	case effects.Has(bind.Prepares), definesTemporary && !st.Plan.IsBlock():
		c.sessionCode = c.sessionCode.With(tx.schema.SettingChangesIn(string(st.SQL)))
	case effects.Has(bind.Executes) || len(route.Missing) > 0:
		sets = sets.With(c.sessionCode)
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
	route.Effects |= bind.ChangesSettings
	route.Settings = append(route.Settings, sets.Names...)
	if sets.Computed {
		route.Effects |= bind.UnnamedSettings
	}
	s.setsUnnamed = s.setsUnnamed || sets.Unnamed()
	tx.pinned = true
}

var functionStampStatement = wire.Own("select ringside.function_stamp()")

// codeVersions tells whether the schema has the code that a transaction has run.
type codeVersions struct {
	stamps map[string]string // of the functions, by shard; the schema was loaded after each was read
	absent map[string]bool   // names that a load has not brought, as those of temporary tables
	failed time.Time         // the last load that did
}

const (
	maxAbsent = 1024
	// reloadPause keeps each transaction from waiting for catalogs that cannot be read.
	reloadPause = time.Second
)

// functions returns the stamp that s has given, if any, and whether the transaction may have called a function that
// the schema lacks.
func (v *codeVersions) functions(tx *Transaction, s *Session) (stamp string, changed bool) {
	if tx.survey.answers(s, tx.survey.functions) {
		stamp = string(tx.survey.functions.Rows[0][0])
	}
	return stamp, tx.effects.Has(bind.Opaque) && (stamp == "" || stamp != v.stamps[s.Shard()])
}

// refresh loads the schema if it may lack code that the transaction has run in s. It reports false if that fails.
func (v *codeVersions) refresh(tx *Transaction, s *Session) bool {
	stamp, newFunctions := v.functions(tx, s)
	if !newFunctions && !tx.settings.ranNewCode && len(tx.settings.missing) == 0 {
		return true
	}
	m := tx.m
	if m.now().Sub(v.failed) < reloadPause || m.deps.Shards.Down(m.topology().Home()) != nil {
		return false
	}
	m.Schemas.Want()
	if tx.c.reloadSchema() != nil {
		v.failed = m.now()
		return false
	}
	if v.stamps == nil || len(v.absent) > maxAbsent {
		v.stamps = map[string]string{}
		v.absent = map[string]bool{}
	}
	v.stamps[s.Shard()] = cmp.Or(stamp, v.stamps[s.Shard()])
	return true
}

// reviewCode follows the commit. It judges the transaction's statements again if the schema has turned out too old:
//
//  1. A migration that passes no sidecar creates or replaces set_tenant.
//  2. A client calls it. The schema knows of no setting there, so the survey does not ask for app.tenant.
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
	// The names of PREPARE are of an earlier transaction, and a FunctionCall has none.
	unlisted := overflowed || tx.effects.Has(bind.Executes) || tx.last == functionCall.Plan
	var sets bind.SettingChanges
	if unlisted {
		sets.Names = schema.AllSettingChanges().Names
	}
	if tx.effects.Has(bind.Alters) {
		sets = sets.With(schema.SettingChangesOnDDL())
	} else if tx.effects.Has(bind.Opaque) { // a function may have run DDL, which is no reason to keep each caller's session
		sets = sets.With(bind.SettingChanges{Names: schema.SettingChangesOnDDL().Names})
	}
	if schema != tx.schema || hadMissing {
		for _, st := range tx.routed.Statements() {
			was, _ := st.SettingChanges(tx.schema)
			is, missing := st.SettingChanges(schema)
			// noteCodeSettings has dealt with what was known.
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
	if !sets.Any() {
		return
	}
	asked := len(tx.settings.custom)
	tooMany := tx.settings.note(sets.Names, true, tx.c.settings) != nil
	s.setsUnnamed = s.setsUnnamed || sets.Unnamed() || tooMany
	tx.effects |= bind.ChangesSettings
	if len(tx.settings.custom) > asked {
		tx.survey.settings = nil
	}
}

// keepUnnamed follows the commit, and decides which sessions have settings that the sidecar cannot read.
func (tx *Transaction) keepUnnamed(s *Session) {
	has := s.setsUnnamed || (s.hasUnnamed && !tx.settings.resetsAll)
	if has != s.hasUnnamed {
		s.hasUnnamed = has
		tx.effects |= bind.SessionState // so that inspect decides anew
	}
}

// refuseWithoutUnnamed returns 0A000 if the client has such settings on another shard than this.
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
