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
	// guardNowStatement fires the transaction's deferred guards, since the server refuses to alter a table while
	// trigger events are pending.
	guardNowStatement = wire.Own(origin.GuardNowSQL)
	// beginDefinitionStatement precedes DDL, and lets it truncate reference tables. It returns the shards that have
	// copies of those.
	beginDefinitionStatement = wire.Own(origin.BeginDefinitionSQL)
	// resumeDefinitionStatement replaces beginDefinitionStatement when code has already run the DDL.
	resumeDefinitionStatement = wire.Own("select ringside.resume_definition()")
	// endDefinitionStatement follows DDL, and returns names and digests of reference tables, by which the shards'
	// copies are compared.
	endDefinitionStatement = wire.Own(origin.EndDefinitionSQL)
	// discardSequencesStatement makes the session forget its calls of nextval, for judgeSequencesStatement.
	discardSequencesStatement = wire.Own("discard sequences")
	// judgeSequencesStatement fails if the session has called nextval since discardSequencesStatement.
	judgeSequencesStatement = wire.Own("select ringside.judge_sequences()")
	// unguardStatement takes the guard off the table $1, which is about to become a partition and get its parent's
	// guard.
	unguardStatement = wire.Own("select ringside.unguard(pg_catalog.to_regclass(pg_catalog.convert_from($1, 'UTF8')))")
)

// Definition is one statement with DDL, which runs on the home shard first and then on the other shards.
type Definition struct {
	// Statement is the client's statement, which is DDL or has code that runs DDL.
	Statement *exec.Statement
	// Required is true if every shard must have the objects that the statement names. Otherwise a shard that lacks one
	// skips the statement.
	Required bool

	// change tracks all DDL of the statement's transaction.
	change *Change
	// home is the session in which the statement runs first. It is on the home shard, unless the client has named
	// another.
	home *backend.Backend
	// send runs the statement in the given session, and waits for its answer.
	send func(*backend.Backend) error
	// begin is the query by which LockReferences keeps reference tables from being copied to further shards during the
	// DDL, and reads which shards have copies. It is beginDefinitionStatement, or resumeDefinitionStatement if a
	// function or DO block has already run the DDL.
	begin *wire.Statement
	// remoteEffects holds the flags that the transaction records for each session in which Spread repeats the
	// statement, such as bind.Alters. It has bind.Writes only for TRUNCATE, which then needs a two-phase commit.
	remoteEffects bind.Effects
	// mayFillSharded is true if the DDL statement may compute a column's values for the existing rows of a sharded
	// table, as ADD COLUMN with a default does. It must then not call nextval outside the home shard, since each
	// shard's own copy of a sequence would give duplicate values.
	mayFillSharded bool
	// foreignKeyFix is the hint of the error that refuses a foreign key across shards, which tells the client how to
	// fix the key. It is set only if the altered table is a home table or a reference table.
	foreignKeyFix string
}

// Define returns the Definition of the DDL statement st, which is to run first in the session home. It sends nothing.
func (c *Change) Define(home *backend.Backend, st *exec.Statement) *Definition {
	send := func(s *backend.Backend) error {
		backend.Query(s, st.SQL, backend.Discard)
		return s.Settle()
	}
	remote := st.Plan.Effects
	if remote.Has(bind.Opaque) { // What DDL computes on the other shards counts as no write, unlike TRUNCATE.
		remote &^= bind.Writes
	}
	return &Definition{Statement: st, change: c, home: home, send: send, begin: beginDefinitionStatement, remoteEffects: remote}
}

// temporaryStatement tells whether any of the names in $1 is a temporary relation of the session, and whether any is
// not.
var temporaryStatement = wire.Own(`
	select pg_catalog.bool_or(c.oid is not null), pg_catalog.bool_or(c.oid is null)
	from pg_catalog.unnest($1::pg_catalog.bytea[]) n left join pg_catalog.pg_class c
	on c.relnamespace = pg_catalog.pg_my_temp_schema()
		and pg_catalog.convert_to(c.relname::pg_catalog.text, 'UTF8') = n`)

// NamesTemporary reports whether the statement acts on temporary relations of the home shard's session. It must not
// reach the other shards then, where the same names would stand for permanent tables. A statement that names both kinds
// is refused.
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

// PrepareAlteration checks an ALTER TABLE before it runs, while several shards have rows. It refuses a statement that
// would compute for the rows of one shard what needs those of others. It sets d.mayFillSharded and d.foreignKeyFix, and
// makes d first take the guard off a sharded table that is attached as a partition. refersAcross is true if the
// statement may leave a foreign key that no shard can check.
func (d *Definition) PrepareAlteration(env Env) (refersAcross bool, err error) {
	alteration := &d.Statement.Plan.Alteration
	path := env.SearchPath
	schema := cmp.Or(env.Schemas.Current(env.Topology.Current()), env.Schema)
	if d.change.mayReroute && env.InBlock && alteration.NeedsSchema(d.change.mayChangeCode) {
		if schema, err = d.change.Schema(env); err != nil {
			return false, err
		}
	}
	table, known := schema.Lookup(path, alteration.Table.Schema, alteration.Table.Name)
	d.mayFillSharded = table.Placement == bind.PlacedSharded || (!known && d.change.namedSharded)
	switch {
	case known && table.Placement == bind.PlacedHome:
		d.foreignKeyFix = fixForFilled(table.Schema+"."+table.Name, "COLUMN")
	case known && table.Placement == bind.PlacedReference:
		d.foreignKeyFix = check.CureReference(table.Schema + "." + table.Name)
	}
	code := d.Statement.Plan.Code(schema, path)
	if i := slices.IndexFunc(code.Called, func(c bind.Code) bool { return c.Need == bind.NeedsAllRows || d.mayFillSharded }); i >= 0 {
		return false, exec.RefuseCode(code.Called[i])
	}
	if code.Dynamic {
		return false, sqlerr.Refuse(sqlerr.NotSupported, "If it uses no table, give it the comment 'ringside: local'.",
			"the statement needs several shards: it calls a function with dynamic SQL for each row")
	}
	if alteration.Detaches && d.Statement.Plan.Effects.Has(bind.NoTransaction) && env.ReadCatalogs != nil {
		err = d.change.review.loadCommitted(env)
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

// RefuseForeignKey turns a shard's foreign key violation (23503) into an error (0A000) which says that the key cannot
// hold, since its rows may be on different shards. Use it if PrepareAlteration has reported such a foreign key.
func (d *Definition) RefuseForeignKey(violation *pgconn.PgError) error {
	const fixSharded = "Let it join the shard keys of both tables, or refer to a reference table. " +
		"Change shard keys by UPDATE, not by USING."
	return sqlerr.Refuse(sqlerr.NotSupported, cmp.Or(d.foreignKeyFix, fixSharded),
		"the foreign key %s of table %s.%s cannot hold, since its rows may be on different shards",
		violation.ConstraintName, violation.SchemaName, violation.TableName)
}

// LockReferences takes a lock on the home shard that keeps reference tables from being copied to further shards until
// the transaction ends. It also has the shard note their state, by which Spread finds those that the DDL has filled. It
// fails if a shard that t lacks has copies, since those would miss the DDL. Call it before DDL runs on all shards of t.
func (d *Definition) LockReferences(t *topology.Topology) error {
	rows, err := d.home.Fetch(d.begin)
	if err == nil {
		_, err = exec.CopyShards(t, rows[0][0])
	}
	return err
}

// FindServers finds out which shards of t share a server, if the statement is server-wide, so that Spread sends it only
// once to each server. Call it before DDL that is meant for every shard.
func (d *Definition) FindServers(env Env, t *topology.Topology) error {
	if !d.Statement.Plan.Alteration.ServerWide || len(t.Shards) == 1 {
		return nil
	}
	return d.change.servers.learn(env, t)
}

// RunAtHome runs the DDL statement on the home shard, or on the shard that the client has named, and returns the
// command tag for the client.
func (d *Definition) RunAtHome() (tag string, err error) {
	err = d.send(d.home)
	return d.home.TakeTag(), err
}

// Spread runs the DDL statement on the other shards of t, after the home shard has run it. In a transaction block it
// returns the names of the reference tables whose rows now differ between the shards, as after a new column with the
// default now(). The caller must give their copies the home shard's rows. A server-wide statement runs once on each
// server. Unless d.Required is set, a shard that lacks an object of the statement is skipped with a notice.
func (d *Definition) Spread(env Env, t *topology.Topology) (differing [][]byte, err error) {
	sessions := []*backend.Backend{d.home}
	done := []string{d.home.Shard()}
	for _, other := range t.Shards {
		if other.Name == d.home.Shard() {
			continue
		}
		if d.Statement.Plan.Alteration.ServerWide && d.change.servers.coveredByOther(other.Name) {
			continue
		}
		s, ended, err := env.Client.JoinQuietly(other.Name, d.remoteEffects)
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

// runOn runs the statement in s, a session on a shard other than the home shard. A home table need not exist there. So
// unless d.Required is set, a missing object only causes a notice that the shard was skipped.
func (d *Definition) runOn(env Env, s *backend.Backend) error {
	if env.InBlock {
		s.Post(guardNowStatement, wire.NoArguments)
		s.Post(beginDefinitionStatement, wire.NoArguments)
	} else if err := d.change.WatchMigration(env, s.Shard()); err != nil {
		return err
	}
	numbers := d.mayFillSharded && env.InBlock && !env.Topology.Current().HomeOwnsAll()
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

// compareReferences returns the names of the reference tables that the DDL has filled differently in one of the
// sessions than on the home shard, as a new column with the default now() does.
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
