package ddl

import (
	"cmp"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/check"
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
	guardNowStatement         = wire.Own(origin.GuardNowSQL)
	beginDefinitionStatement  = wire.Own(origin.BeginDefinitionSQL)
	resumeDefinitionStatement = wire.Own("select ringside.resume_definition()")
	endDefinitionStatement    = wire.Own(origin.EndDefinitionSQL)
	discardSequencesStatement = wire.Own("discard sequences")
	judgeSequencesStatement   = wire.Own("select ringside.judge_sequences()")
	unguardStatement          = wire.Own("select ringside.unguard(pg_catalog.to_regclass(pg_catalog.convert_from($1, 'UTF8')))")
)

// Definition is a statement that has DDL.
type Definition struct {
	Statement *exec.Statement
	Required  bool // a shard must not lack what it names

	change  *Change
	home    *backend.Backend
	send    func(*backend.Backend) error // runs it in a session
	begin   *wire.Statement              // of LockReferences
	remote  bind.Effects                 // that it has on the other shards
	numbers bool                         // it may fill a column of a sharded table, which no shard's own sequence may do
	keyCure string                       // for a foreign key of the table that it alters, unless that is sharded
}

// Define returns the Definition of a DDL statement that is to run first in home.
func (c *Change) Define(home *backend.Backend, st *exec.Statement) *Definition {
	send := func(s *backend.Backend) error {
		backend.Query(s, st.SQL, backend.Discard)
		return s.Settle()
	}
	remote := st.Plan.Effects &^ bind.Writes // so that it can commit there without prepared transactions
	return &Definition{Statement: st, change: c, home: home, send: send, begin: beginDefinitionStatement, remote: remote}
}

var temporaryStatement = wire.Own(`
	select pg_catalog.bool_or(c.oid is not null), pg_catalog.bool_or(c.oid is null)
	from pg_catalog.unnest($1::pg_catalog.bytea[]) n left join pg_catalog.pg_class c
	on c.relnamespace = pg_catalog.pg_my_temp_schema()
		and pg_catalog.convert_to(c.relname::pg_catalog.text, 'UTF8') = n`)

// NamesTemporary reports whether DDL acts on temporary relations of the home shard's session. It must not reach the
// other shards then, where the same names would stand for permanent tables.
func (d *Definition) NamesTemporary() (bool, error) {
	names, others := d.Statement.Plan.Relations()
	if len(names) == 0 {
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

// PrepareAlteration precedes ALTER TABLE while several shards have rows. It refuses to compute for the rows of one
// shard what needs those of others. It reports whether the statement may leave a foreign key that no shard can check.
func (d *Definition) PrepareAlteration(env Env) (refersAcross bool, err error) {
	alteration := &d.Statement.Plan.Alteration
	path := env.SearchPath
	schema := cmp.Or(env.Schemas.Current(env.Topology.Current()), env.Schema)
	if d.change.possible && env.InBlock && alteration.NeedsSchema(d.change.code) {
		if schema, err = d.change.Schema(env); err != nil {
			return false, err
		}
	}
	table, known := schema.Lookup(path, alteration.Table.Schema, alteration.Table.Name)
	d.numbers = table.Placement == bind.PlacedSharded || (!known && d.change.namedSharded)
	switch {
	case known && table.Placement == bind.PlacedHome:
		d.keyCure = cureFilled(table.Schema+"."+table.Name, "COLUMN")
	case known && table.Placement == bind.PlacedReference:
		d.keyCure = check.CureReference(table.Schema + "." + table.Name)
	}
	code := d.Statement.Plan.Code(schema, path)
	if i := slices.IndexFunc(code.Called, func(c bind.Code) bool { return c.Need == bind.NeedsAllRows || d.numbers }); i >= 0 {
		return false, exec.RefuseCode(code.Called[i])
	}
	if code.Dynamic {
		return false, sqlerr.Refuse(sqlerr.NotSupported, "If it uses no table, give it the comment 'ringside: local'.",
			"the statement needs several shards: it calls a function with dynamic SQL for each row")
	}
	if alteration.Detaches && d.Statement.Plan.Effects.Has(bind.NoTransaction) && env.ReadCatalogs != nil {
		err = d.change.review.remember(env)
	}
	if part, _ := schema.Lookup(path, alteration.Attaches.Schema, alteration.Attaches.Name); part.GuardedBy != "" {
		plain := d.send
		name := []byte(syntax.Quote(part.Schema, part.Name))
		d.send = func(s *backend.Backend) error {
			s.Post(unguardStatement, wire.BinaryArguments(name))
			return plain(s)
		}
	}
	return alteration.RefersAcrossShards(schema, path), err
}

// RefuseForeignKey returns the error that replaces a shard's 23503, if PrepareAlteration has reported such a key.
func (d *Definition) RefuseForeignKey(violation *pgconn.PgError) error {
	const cureSharded = "Let it join the shard keys of both tables, or refer to a reference table. " +
		"Change shard keys by UPDATE, not by USING."
	return sqlerr.Refuse(sqlerr.NotSupported, cmp.Or(d.keyCure, cureSharded),
		"the foreign key %s of table %s.%s cannot hold, since its rows may be on different shards",
		violation.ConstraintName, violation.SchemaName, violation.TableName)
}

// LockReferences precedes DDL that will run on every shard of t. No table gets a copy until the transaction ends.
func (d *Definition) LockReferences(t *topology.Topology) error {
	rows, err := d.home.Fetch(d.begin)
	if err == nil {
		_, err = exec.CopyShards(t, rows[0][0])
	}
	return err
}

// FindServers precedes DDL that is meant for every shard of t, so that Spread sends a server-wide statement only once
// to each server.
func (d *Definition) FindServers(env Env, t *topology.Topology) error {
	if !d.Statement.Plan.Alteration.ServerWide || len(t.Shards) == 1 {
		return nil
	}
	return d.change.servers.learn(env, t)
}

// RunAtHome runs the statement in its first session, and returns the tag for the client.
func (d *Definition) RunAtHome() (tag string, err error) {
	err = d.send(d.home)
	return d.home.TakeTag(), err
}

// Spread runs the statement on the other shards of t, after the home shard. It returns the reference tables whose
// copies must be given the home shard's rows.
func (d *Definition) Spread(env Env, t *topology.Topology) (differing [][]byte, err error) {
	sessions := []*backend.Backend{d.home}
	done := []string{d.home.Shard()}
	for _, other := range t.Shards {
		if other.Name == d.home.Shard() {
			continue
		}
		if d.Statement.Plan.Alteration.ServerWide && d.change.servers.follows(other.Name) {
			continue
		}
		s, ended, err := env.Client.JoinQuietly(other.Name, d.remote)
		if err == nil {
			err = d.runOn(env, s)
			ended()
		}
		if err != nil {
			if env.InBlock {
				done = nil
			}
			return nil, cmp.Or(d.change.explainViolation(env, err), sqlerr.FailedOn(other.Name, done, err))
		}
		sessions = append(sessions, s)
		done = append(done, other.Name)
	}
	if !env.InBlock {
		return nil, nil
	}
	return d.compareReferences(sessions)
}

// runOn runs DDL on a shard that is not the home shard. A home table need not exist there, so DDL that names no
// sharded or reference table is left out where its object is missing.
func (d *Definition) runOn(env Env, s *backend.Backend) error {
	if env.InBlock {
		s.Post(guardNowStatement, wire.NoArguments)
		s.Post(beginDefinitionStatement, wire.NoArguments)
	} else if err := d.change.WatchMigration(env, s.Shard()); err != nil {
		return err
	}
	numbers := d.numbers && env.InBlock && !env.Topology.Current().HomeOwnsAll()
	if numbers {
		s.Post(discardSequencesStatement, wire.NoArguments)
	}
	if err := s.Settle(); err != nil {
		return err
	}
	optional := !d.Required && env.InBlock
	if optional {
		if err := s.Exec("savepoint ringside_ddl"); err != nil {
			return err
		}
	}
	err := d.send(s)
	if err == nil && numbers {
		s.Post(judgeSequencesStatement, wire.NoArguments)
	}
	err = cmp.Or(err, s.Settle())
	if refusal := d.change.servers.explainMissing(s.Shard(), err); refusal != nil && env.InBlock {
		return refusal
	}
	switch missing := !d.Required && sqlerr.IsUndefined(sqlerr.StateOf(err)); {
	case missing:
		skipped := sqlerr.Refuse("00000", "", "skipped on shard %s: %s", s.Shard(), sqlerr.ForClient(err).Message)
		env.Client.Notice(skipped)
		if optional {
			return s.Exec("rollback to ringside_ddl; release ringside_ddl")
		}
		return nil
	case err == nil && optional:
		return s.Exec("release ringside_ddl")
	}
	return err
}

// compareReferences returns the reference tables that the DDL has filled differently on some shard, as a new column
// with the default now() does.
func (d *Definition) compareReferences(sessions []*backend.Backend) ([][]byte, error) {
	for _, s := range sessions {
		s.TakeRows()
		s.Run(endDefinitionStatement, wire.NoArguments, backend.Collect)
	}
	err := backend.SettleAll(sessions)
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
	return differing, err
}
