package txn

import (
	"errors"
	"fmt"
	"strings"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/shard/origin"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/topology"
)

var (
	beginDefinitionStatement = wire.Own(origin.BeginDefinitionSQL)
	endDefinitionStatement   = wire.Own(origin.EndDefinitionSQL)
)

// definer runs one statement of DDL.
type definer struct {
	*Transaction
	st   *exec.Statement
	home *Session
}

// define runs DDL on the home shard, whose answer the client gets, and then on the others. In a transaction all of
// them stay open, so that a failure on one changes none.
func (tx *Transaction) define(st *exec.Statement) error {
	router := &tx.c.batch.router
	home, p, err := router.Choose(st, &NoParams)
	if err != nil {
		return err
	}
	d := definer{Transaction: tx, st: st, home: home}
	if p.Every {
		temporary, err := d.namesTemporary()
		if err != nil {
			return err
		}
		p.Every = !temporary
	}
	if p.Every && tx.prelude.overflowed {
		return errPreludeOverflow
	}
	if err := router.SendPreamble(home, st, p, wire.NoArguments, false); err != nil {
		return err
	}
	required := router.route.Sharded || router.route.Copied
	tx.pinned, tx.ddl.ran, tx.ddl.namedSharded = true, true, tx.ddl.namedSharded || router.route.Sharded
	if !tx.open() {
		tx.c.batch.Unmark()
		if err := tx.watchMigration(home); err != nil {
			return err
		}
	}
	t, references := tx.m.topology(), p.Every && tx.open()
	if references {
		if err := d.lockReferences(t); err != nil {
			return err
		}
	}
	backend.Query(home.Backend, st.SQL, backend.Discard)
	if err := home.Settle(); err != nil {
		return err
	}
	if p.Every {
		if err := tx.carrySettings(); err != nil {
			return err
		}
	}
	tag, done := home.TakeTag(), []string{home.Shard()}
	for _, other := range t.Shards {
		if !p.Every || other.Name == home.Shard() {
			continue
		}
		if err := d.runOn(other.Name, required); err != nil {
			if tx.open() {
				done = nil
			}
			return failedOn(other.Name, done, err)
		}
		done = append(done, other.Name)
	}
	if references {
		if err := d.compareReferences(t); err != nil {
			return err
		}
	}
	tx.c.batch.Out.PendComplete(tag)
	return nil
}

var temporaryStatement = wire.Own(`
	select pg_catalog.bool_or(c.oid is not null), pg_catalog.bool_or(c.oid is null)
	from pg_catalog.unnest($1::pg_catalog.bytea[]) n left join pg_catalog.pg_class c
	on c.relnamespace = pg_catalog.pg_my_temp_schema()
		and pg_catalog.convert_to(c.relname::pg_catalog.text, 'UTF8') = n`)

// namesTemporary reports whether DDL acts on temporary relations of the home shard's session. It must not reach the
// other shards then, where the same names would stand for permanent tables.
func (d definer) namesTemporary() (bool, error) {
	names, others := d.st.Plan.Relations()
	mayHave := d.home.kept || d.effects.Has(bind.SessionState|bind.Opaque)
	if len(names) == 0 || !mayHave {
		return false, nil
	}
	rows, err := d.home.Fetch(temporaryStatement, wire.Array(wire.OIDBytea, names))
	if err != nil || !wire.IsTrue(rows[0][0]) {
		return false, err
	}
	if others || wire.IsTrue(rows[0][1]) {
		return false, sqlerr.Refuse(sqlerr.NotSupported, "Give the temporary ones a statement of their own.",
			"DDL cannot name both temporary and permanent relations on several shards")
	}
	return true, nil
}

// runOn runs DDL on a shard that is not the home shard. A home table need not exist there, so DDL that names no
// sharded or reference table is left out where its object is missing.
func (d definer) runOn(name string, required bool) error {
	s, err := d.include(name)
	if err != nil {
		return err
	}
	s.quiet, s.effects = true, s.effects|d.st.Plan.Effects&^bind.Writes // commit tells DDL from DML by Writes
	defer func() { s.quiet = false }()
	if d.open() {
		s.Post(guardNowStatement, wire.NoArguments)
		s.Post(beginDefinitionStatement, wire.NoArguments)
	} else if err := d.watchMigration(s); err != nil {
		return err
	}
	if err := s.Settle(); err != nil {
		return err
	}
	optional := !required && d.open()
	if optional {
		if err := s.Exec("savepoint ringside_ddl"); err != nil {
			return err
		}
	}
	backend.Query(s.Backend, d.st.SQL, backend.Discard)
	err = s.Settle()
	switch missing := !required && isUndefined(sqlerr.StateOf(err)); {
	case missing:
		skipped := sqlerr.Refuse("00000", "", "skipped on shard %s: %s", name, sqlerr.ForClient(err).Message)
		d.c.batch.Out.Write(wire.AppendReport(nil, "NOTICE", skipped))
		if optional {
			return s.Exec("rollback to ringside_ddl; release ringside_ddl")
		}
		return nil
	case err == nil && optional:
		return s.Exec("release ringside_ddl")
	}
	return err
}

// lockReferences precedes DDL that will run on every shard of t. No table gets a copy until the transaction ends.
func (d definer) lockReferences(t *topology.Topology) error {
	rows, err := d.home.Fetch(beginDefinitionStatement)
	if err == nil {
		_, err = exec.CopyShards(t, rows[0][0])
	}
	return err
}

// compareReferences follows that DDL. If it has filled a reference table differently on some shard, as a new column
// with the default now() does, the copies get the home shard's rows.
func (d definer) compareReferences(t *topology.Topology) error {
	sessions := d.sessions()
	for _, s := range sessions {
		s.TakeRows()
		s.Run(endDefinitionStatement, wire.NoArguments, backend.Collect)
	}
	err := settleAll(sessions)
	digests := map[string]string{}
	for _, row := range d.home.TakeRows() {
		digests[string(row[0])] = string(row[1])
	}
	var differing [][]byte
	for _, s := range sessions {
		for _, row := range s.TakeRows() {
			if digest, ok := digests[string(row[0])]; ok && digest != string(row[1]) {
				delete(digests, string(row[0]))
				differing = append(differing, row[0])
			}
		}
	}
	if err != nil || len(differing) == 0 {
		return err
	}
	return exec.Resend(d.env(), d.home, d.st, t, differing)
}

// isUndefined reports whether a SQLSTATE says that a table, object, function or schema does not exist.
func isUndefined(state string) bool {
	return state == "42P01" || state == sqlerr.UndefinedObject || state == "42883" || state == "3F000"
}

// failedOn adds to an error the shard that it came from, and the shards that have the change nonetheless.
func failedOn(name string, done []string, err error) error {
	if errors.Is(err, sqlerr.ErrGone) || sqlerr.IsConflict(err) && len(done) == 0 {
		return err
	}
	report := *sqlerr.ForClient(err)
	if !strings.Contains(report.Message, "shard "+name) {
		report.Message = fmt.Sprintf("shard %s: %s", name, report.Message)
	}
	outcome := "No shard has been changed."
	if len(done) > 0 {
		outcome = fmt.Sprintf("The change is committed on %s only.", strings.Join(done, ", "))
		report.Hint = "Repeat it on each other shard, with a comment such as /* ringside: shard=" + name + " */."
		if report.Code == sqlerr.Serialization {
			report.Code = sqlerr.SystemError // repeating the transaction is no cure
		}
	}
	if len(done) == 0 && report.Hint == "" && isUndefined(report.Code) {
		report.Hint = "DDL in a DO block or a function runs on the home shard alone. Create what is missing with a " +
			"comment such as /* ringside: shard=" + name + " */."
	}
	report.Detail = strings.TrimSpace(outcome + " " + report.Detail)
	return &report
}
