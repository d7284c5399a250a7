package check_test

import (
	"slices"
	"strings"
	"testing"

	"ringside/internal/check"
	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/internal/rig"
)

// placed gives the tables of base their layout.
func placed(db *pgcatalog.Definitions) *check.Placed {
	p := &check.Placed{Shard: check.Shard{Definitions: db}, KeptHome: []string{"public.kept"}}
	p.Layout.Reference = layout.Reference
	for _, s := range layout.Sharded {
		p.AddSharded(db.Find(s.Table), s.Column)
	}
	return p
}

func TestTheShardKeyOfANewTable(t *testing.T) {
	t.Parallel()
	conn := connect(t, rig.Postgres(t).Database(t), base)
	const line = "create table line (id int primary key, acct int not null references acct);"
	before := placed(after(t, conn, "select"))
	for _, c := range []struct{ migration, sharded, cure string }{
		{migration: "create table n (id int primary key, a bigint not null references acct)", sharded: "n.a"},
		{migration: "create table n (a int, i int, primary key (i, a), foreign key (i, a) references item (id, acct))", sharded: "n.a"},
		{migration: "create table n (id int primary key, a int not null references acct, b int references acct)", sharded: "n.a"},
		{migration: "alter table home add foreign key (id) references acct", sharded: "home.id"},
		{migration: line + "create table a (id int primary key, acct int not null, l int references line)", sharded: "line.acct a.acct"},
		{migration: line + "create table n (id int primary key, acct int not null, l int references line, a int not null references acct)",
			sharded: "line.acct n.a"},
		{migration: "create table n (id int primary key, acct int not null, r int references ref)"},

		{migration: line + "create table n (id int primary key, acct text not null, l int references line)",
			sharded: "line.acct", cure: "a NOT NULL column with the shard key"},
		{migration: "alter table acct add unique (n); create table n (id int primary key, n int references acct (n))",
			cure: "a NOT NULL column with the shard key"},
		{migration: "create table n (id int primary key, a int references acct)", cure: "Make column a of public.n NOT NULL"},
		{migration: "create table n (a int references acct, b int references acct, primary key (a, b))", cure: "Both a and b"},
		{migration: "create table n (a int not null references acct)", cure: "has no primary key"},
		{migration: "create table n (a int primary key references acct) inherits (home)", cure: "inheritance"},
		{migration: "create table kept (a int primary key references acct)", cure: "on record as a home table"},
		{migration: "alter table ref add foreign key (id) references acct", cure: "table detach public.ref"},
		{migration: "create table n (a int primary key references acct, h int references home)",
			sharded: "n.a", cure: "First run ringside table reference public.home"},
		{migration: "create table k (id int primary key); create table n (a int primary key references acct, k int references k)",
			sharded: "n.a", cure: "Create public.k in an earlier migration"},
	} {
		now := placed(after(t, conn, c.migration))
		sharded := each.Map(check.ShardNewTables(before, now), func(n check.NewTable) string { return n.Name + "." + n.Key.Name })
		if got := strings.Join(sharded, " "); got != c.sharded {
			t.Errorf("%s: shards %q, want %q", c.migration, got, c.sharded)
		}
		found, cure := check.Migrated(before, now), ""
		if i := slices.IndexFunc(found, check.Finding.RefusesMigration); i >= 0 {
			cure = found[i].MigrationCure()
		}
		if (cure == "") != (c.cure == "") || !strings.Contains(cure, c.cure) {
			t.Errorf("%s: the cure is %q, want %q", c.migration, cure, c.cure)
		}
	}

	old := placed(after(t, conn, line))
	old.Layout.Lenient = true
	if tables := check.ShardNewTables(before, old); len(tables) > 0 {
		t.Errorf("a cluster of an older format shards %s", tables[0].Name)
	}
}
