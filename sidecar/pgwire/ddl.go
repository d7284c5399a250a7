package pgwire

import (
	"errors"
	"fmt"
	"strings"

	"ringside/internal/sql/bind"
)

// define runs DDL on the home shard, whose answer the client gets, and then on the others. In a transaction all of
// them stay open, so that a failure on one changes none.
func (w *worker) define(st *statement) error {
	tx := w.c.tx
	home, p, err := w.choose(st, &noParams)
	if err != nil {
		return err
	}
	if p.every {
		temporary, err := w.namesTemporary(home, st)
		if err != nil {
			return err
		}
		p.every = !temporary
	}
	if p.every && tx.overflowed {
		return errPreludeOverflow
	}
	if err := w.admit(home, st, p, noArguments); err != nil {
		return err
	}
	required := w.route.Sharded || w.route.Copied
	tx.pinned, tx.changedSchema, tx.alteredSharded = true, true, tx.alteredSharded || w.route.Sharded
	if !tx.open() {
		w.batch.mark.valid = false
		if err := w.watchMigration(home); err != nil {
			return err
		}
	}
	t, references := w.e.deps.Topology.Current(), p.every && tx.open()
	if references {
		if err := w.beginDefinition(home, t); err != nil {
			return err
		}
	}
	sendQuery(home, st.sql, discard)
	if err := w.settle(home); err != nil {
		return err
	}
	if p.every {
		if err := w.carrySettings(); err != nil {
			return err
		}
	}
	tag, done := home.tag, []string{home.shard}
	for _, other := range t.Shards {
		if !p.every || other.Name == home.shard {
			continue
		}
		if err := w.defineOn(other.Name, st, required); err != nil {
			if tx.open() {
				done = nil
			}
			return failedOn(other.Name, done, err)
		}
		done = append(done, other.Name)
	}
	if references {
		if err := w.endDefinition(home, st, t); err != nil {
			return err
		}
	}
	w.out.pending = appendTextMessage(w.out.pending, msgCommandComplete, tag)
	return nil
}

var temporaryStatement = ownStatement(`
	select pg_catalog.bool_or(c.oid is not null), pg_catalog.bool_or(c.oid is null)
	from pg_catalog.unnest($1::pg_catalog.bytea[]) n left join pg_catalog.pg_class c
	on c.relnamespace = pg_catalog.pg_my_temp_schema()
		and pg_catalog.convert_to(c.relname::pg_catalog.text, 'UTF8') = n`)

// namesTemporary reports whether DDL acts on temporary relations of the home shard's session. It must not reach the
// other shards then, where the same names would stand for permanent tables.
func (w *worker) namesTemporary(home *backend, st *statement) (bool, error) {
	names, others := st.plan.Relations()
	mayHave := home.kept || w.c.tx.effects.Has(bind.SessionState|bind.Opaque)
	if len(names) == 0 || !mayHave {
		return false, nil
	}
	rows, err := w.fetch(home, temporaryStatement, binaryArray(oidBytea, names))
	if err != nil || !isTrue(rows[0][0]) {
		return false, err
	}
	if others || isTrue(rows[0][1]) {
		return false, refuse(stateNotSupported, "Give the temporary ones a statement of their own.",
			"DDL cannot name both temporary and permanent relations on several shards")
	}
	return true, nil
}

// defineOn runs DDL on a shard that is not the home shard. A home table need not exist there, so DDL that names no
// sharded or reference table is left out where its object is missing.
func (w *worker) defineOn(name string, st *statement, required bool) error {
	tx := w.c.tx
	be, err := w.include(name)
	if err != nil {
		return err
	}
	be.quiet, be.effects = true, be.effects|st.plan.Effects&^bind.Writes // commit tells DDL from DML by Writes
	defer func() { be.quiet = false }()
	if tx.open() {
		be.run(guardNowStatement, noArguments, discard)
		be.run(beginDefinitionStatement, noArguments, discard)
	} else if err := w.watchMigration(be); err != nil {
		return err
	}
	if err := w.settle(be); err != nil {
		return err
	}
	optional := !required && tx.open()
	if optional {
		if err := w.exec(be, "savepoint ringside_ddl"); err != nil {
			return err
		}
	}
	sendQuery(be, st.sql, discard)
	err = w.settle(be)
	switch missing := !required && isUndefined(stateOf(err)); {
	case missing:
		w.out.write(appendReport(nil, "NOTICE", refuse("00000", "", "skipped on shard %s: %s", name, forClient(err).Message)))
		if optional {
			return w.exec(be, "rollback to ringside_ddl; release ringside_ddl")
		}
		return nil
	case err == nil && optional:
		return w.exec(be, "release ringside_ddl")
	}
	return err
}

// isUndefined reports whether a SQLSTATE says that a table, object, function or schema does not exist.
func isUndefined(state string) bool {
	return state == "42P01" || state == stateUndefinedObject || state == "42883" || state == "3F000"
}

// failedOn adds to an error the shard that it came from, and the shards that have the change nonetheless.
func failedOn(name string, done []string, err error) error {
	if errors.Is(err, errGone) || isConflict(err) && len(done) == 0 {
		return err
	}
	report := *forClient(err)
	if !strings.Contains(report.Message, "shard "+name) {
		report.Message = fmt.Sprintf("shard %s: %s", name, report.Message)
	}
	outcome := "No shard has been changed."
	if len(done) > 0 {
		outcome = fmt.Sprintf("The change is committed on %s only.", strings.Join(done, ", "))
		report.Hint = "Repeat it on each other shard, with a comment such as /* ringside: shard=" + name + " */."
		if report.Code == stateSerialization {
			report.Code = stateSystemError // repeating the transaction is no cure
		}
	}
	if len(done) == 0 && report.Hint == "" && isUndefined(report.Code) {
		report.Hint = "DDL in a DO block or a function runs on the home shard alone. Create what is missing with a " +
			"comment such as /* ringside: shard=" + name + " */."
	}
	report.Detail = strings.TrimSpace(outcome + " " + report.Detail)
	return &report
}
