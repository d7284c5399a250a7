package txn

import (
	"cmp"
	"slices"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
	"ringside/shard/origin"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/topology"
)

var (
	beginDefinitionStatement  = wire.Own(origin.BeginDefinitionSQL)
	resumeDefinitionStatement = wire.Own("select ringside.resume_definition()")
	endDefinitionStatement    = wire.Own(origin.EndDefinitionSQL)
	discardSequencesStatement = wire.Own("discard sequences")
	judgeSequencesStatement   = wire.Own("select ringside.judge_sequences()")
	unguardStatement          = wire.Own("select ringside.unguard(pg_catalog.to_regclass(pg_catalog.convert_from($1, 'UTF8')))")
)

// definer runs one statement that has DDL on the shards other than the home shard.
type definer struct {
	*Transaction
	st       *exec.Statement
	home     *Session
	send     func(*Session) error // runs it in a session
	remote   bind.Effects         // that it has there
	required bool                 // a shard must not lack what it names
	numbers  bool                 // it may fill a column of a sharded table, which no shard's own sequence may do
}

// define runs DDL on the home shard, whose answer the client gets, and then on the others. In a transaction all of
// them stay open, so that a failure on one changes none.
func (tx *Transaction) define(st *exec.Statement) error {
	router := &tx.c.batch.router
	home, p, err := router.Choose(st, &NoParams)
	if err != nil {
		return err
	}
	d := definer{Transaction: tx, st: st, home: home, remote: st.Plan.Effects &^ bind.Writes} // for commit.OneByOne
	d.send = func(s *Session) error {
		backend.Query(s.Backend, st.SQL, backend.Discard)
		return s.Settle()
	}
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
	t, alteration := tx.m.topology(), &st.Plan.Alteration
	alters := p.Every && !t.HomeOwnsAll() && alteration.Table.Name != ""
	var refersAcross bool
	if alters {
		if refersAcross, err = d.prepareAlteration(); err != nil {
			return err
		}
	}
	if err := router.SendPreamble(home, st, p, wire.NoArguments, false); err != nil {
		return err
	}
	route := &router.route
	d.required = (route.Sharded || route.Copied) && !alteration.View && !alteration.DropsVnodeIndex
	tx.pinned, tx.ddl.ran, tx.ddl.namedSharded = true, true, tx.ddl.namedSharded || route.Sharded
	tx.ddl.everywhere = tx.ddl.everywhere || p.Every
	if route.Sharded {
		tx.expectIndexes(st, route.Tables)
	}
	if !tx.open() {
		tx.c.batch.Unmark()
		if err := tx.watchMigration(home); err != nil {
			return err
		}
	} else if p.Every {
		if err := d.lockReferences(t, beginDefinitionStatement); err != nil {
			return err
		}
	}
	var tag string
	run := func() error {
		err := d.send(home)
		tag = home.TakeTag()
		if err == nil && p.Every {
			err = d.spread(t)
		}
		return err
	}
	if p.Every && tx.open() {
		err = d.runYielding(t, run)
	} else {
		err = run()
	}
	if err == nil {
		tx.c.batch.Out.PendComplete(tag)
	}
	switch {
	case refersAcross && sqlerr.StateOf(err) == sqlerr.ForeignKeyViolation:
		return sqlerr.Refuse(sqlerr.NotSupported, "Let it join the shard keys of both tables, or refer to a reference table.",
			"the foreign key cannot hold, since its rows may be on different shards")
	case err == nil && alters && alteration.Detaches && !tx.open():
		tx.wrap() // so that the review at its commit gives the former partition a guard
	}
	return err
}

// runYielding takes all sessions before any lock, since the clients that wait for the lock may use up a pool.
func (d definer) runYielding(t *topology.Topology, run func() error) error {
	if err := d.carrySettings(); err != nil {
		return err
	}
	for _, shard := range t.Shards {
		if _, err := d.include(shard.Name); err != nil {
			return sqlerr.FailedOn(shard.Name, nil, err)
		}
	}
	return d.c.runYielding(d.sessions(), run)
}

// prepareAlteration precedes ALTER TABLE while several shards have rows. It refuses to compute for the rows of one
// shard what needs those of others. It reports whether the statement adds a foreign key that no shard can check.
func (d *definer) prepareAlteration() (refersAcross bool, err error) {
	alteration, path := &d.st.Plan.Alteration, d.c.dialect.SearchPath
	schema := cmp.Or(d.m.Schemas.Current(d.m.topology()), d.schema)
	if d.ddl.possible && d.open() && alteration.NeedsSchema() {
		if schema, err = d.ddl.schemaOf(d.Transaction); err != nil {
			return false, err
		}
	}
	table, known := schema.Lookup(path, alteration.Table.Schema, alteration.Table.Name)
	d.numbers = table.Placement == bind.PlacedSharded || !known && d.ddl.namedSharded
	code := d.st.Plan.Code(schema, path)
	if i := slices.IndexFunc(code.Called, func(c bind.Code) bool { return c.Need == bind.NeedsAllRows || d.numbers }); i >= 0 {
		return false, exec.RefuseCode(code.Called[i])
	} else if code.Dynamic {
		return false, sqlerr.Refuse(sqlerr.NotSupported, "If it uses no table, give it the comment 'ringside: local'.",
			"the statement needs several shards: it calls a function with dynamic SQL for each row")
	}
	if alteration.Detaches && d.st.Plan.Effects.Has(bind.NoTransaction) && d.m.deps.ReadCatalogs != nil {
		err = d.ddl.review.remember(d.Transaction)
	}
	if part, _ := schema.Lookup(path, alteration.Attaches.Schema, alteration.Attaches.Name); part.GuardedBy != "" {
		plain, name := d.send, []byte(syntax.Quote(part.Schema, part.Name))
		d.send = func(s *Session) error {
			s.Post(unguardStatement, wire.BinaryArguments(name))
			return plain(s)
		}
	}
	return alteration.RefersAcrossShards(schema, path), err
}

// spread runs the statement on the other shards, after the home shard.
func (d definer) spread(t *topology.Topology) error {
	if err := d.carrySettings(); err != nil {
		return err
	}
	done := []string{d.home.Shard()}
	for _, other := range t.Shards {
		if other.Name == d.home.Shard() {
			continue
		}
		if err := d.runOn(other.Name); err != nil {
			if d.open() {
				done = nil
			}
			return sqlerr.FailedOn(other.Name, done, err)
		}
		done = append(done, other.Name)
	}
	if !d.open() {
		return nil
	}
	return d.compareReferences(t)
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
func (d definer) runOn(name string) error {
	s, err := d.include(name)
	if err != nil {
		return err
	}
	s.quiet, s.effects = true, s.effects|d.remote
	defer func() { s.quiet = false }()
	if d.open() {
		s.Post(guardNowStatement, wire.NoArguments)
		s.Post(beginDefinitionStatement, wire.NoArguments)
	} else if err := d.watchMigration(s); err != nil {
		return err
	}
	numbers := d.numbers && d.open() && !d.m.topology().HomeOwnsAll()
	if numbers {
		s.Post(discardSequencesStatement, wire.NoArguments)
	}
	if err := s.Settle(); err != nil {
		return err
	}
	optional := !d.required && d.open()
	if optional {
		if err := s.Exec("savepoint ringside_ddl"); err != nil {
			return err
		}
	}
	if err = d.send(s); err == nil && numbers {
		s.Post(judgeSequencesStatement, wire.NoArguments)
	}
	err = cmp.Or(err, s.Settle())
	switch missing := !d.required && sqlerr.IsUndefined(sqlerr.StateOf(err)); {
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
func (d definer) lockReferences(t *topology.Topology, begin *wire.Statement) error {
	rows, err := d.home.Fetch(begin)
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
