package check_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"ringside/internal/check"
	"ringside/internal/local/realpg"
	"ringside/internal/pgcatalog"
	"ringside/internal/pgcatalog/fetch"
	"ringside/internal/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }

// base has one table of each kind. The rules know ringside's triggers by their names.
const base = `create schema ringside; set search_path = public;
create function ringside.guard() returns trigger language plpgsql as 'begin return null; end';
create function noop() returns trigger language plpgsql as 'begin return null; end';
create table acct (id int primary key, n int);
create table item (acct int not null, id int, primary key (acct, id)) partition by hash (acct);
create table item_0 partition of item for values with (modulus 1, remainder 0);
create table ref (id int primary key, n int);
create table home (id int primary key, n int);
create trigger ringside_guard after insert on acct for each row execute function ringside.guard();
create trigger ringside_guard after insert on item for each row execute function ringside.guard();
create trigger ringside_reference after insert on ref for each row execute function ringside.guard();`

var layout = check.Layout{
	Sharded:   []check.Sharded{{Table: "public.acct", Column: "id"}, {Table: "public.item", Column: "acct"}},
	Reference: []check.Reference{{Table: "public.ref"}},
}

// after describes the tables inside a transaction that has run a migration, as the SQL port does, and rolls it back.
func after(t *testing.T, conn *pgx.Conn, migration string) *pgcatalog.Definitions {
	t.Helper()
	_, err := conn.Exec(t.Context(), "begin; "+migration+"; set local search_path = pg_catalog, pg_temp; set local jit = off")
	rig.Must(t, err)
	var value []byte
	rig.Must(t, conn.QueryRow(t.Context(), pgcatalog.DefinitionsSQL).Scan(&value))
	_, err = conn.Exec(t.Context(), "rollback")
	rig.Must(t, err)
	db, err := pgcatalog.Decode(value)
	rig.Must(t, err)
	return db
}

func summary(findings []check.Finding) string {
	var lines []string
	for _, f := range findings {
		lines = append(lines, strings.TrimSpace(fmt.Sprintln(f.Level, f.Kind, strings.TrimPrefix(f.Table, "public."), f.Object)))
	}
	return strings.Join(lines, "; ")
}

func connect(t *testing.T, dsn, sql string) *pgx.Conn {
	t.Helper()
	conn := rig.Connect(t, dsn)
	_, err := conn.Exec(t.Context(), sql)
	rig.Must(t, err)
	return conn
}

func TestEachRuleFindsItsCaseAndNothingElse(t *testing.T) {
	t.Parallel()
	conn := connect(t, rig.Postgres(t).Database(t), base)
	const loose = `create collation loose (provider = icu, locale = 'und-u-ks-level2', deterministic = false);`
	for _, c := range [][2]string{
		{``, ``},
		{`drop table acct`, `immovable missing acct`},
		{`drop table acct; create table acct (id int primary key)`, `wrong unguarded acct`},
		{`drop table acct; create view acct as select 1 as id`, `wrong not_a_table acct`},
		{`create table heir () inherits (acct)`, `wrong inheritance acct`},
		{`alter table acct inherit home`, `wrong inheritance acct`},
		{`alter table acct drop constraint acct_pkey`, `immovable primary_key acct`},
		{`alter table acct drop constraint acct_pkey, alter id drop not null`,
			`wrong null_key acct id; immovable primary_key acct`},
		{`alter table acct rename id to key`, `wrong no_shard_key acct id; note unique acct acct_pkey`},
		{`alter table acct alter id type numeric`, `wrong shard_key acct id`},
		{loose + `alter table acct alter id type text collate loose`, `wrong shard_key acct id`},
		{`create domain a as text; create domain b as a; alter table acct alter id type b`, ``},
		{`alter table acct add unique (n)`, `note unique acct acct_n_key`},
		{`create unique index e on item_0 ((acct + id))`, `note unique item e`},
		{`alter table acct add o oid`, `note large_objects acct o`},
		{`create domain d as oid[]; alter table acct add o d; select lo_create(0)`, `immovable large_objects acct o`},
		{`create trigger g after insert on item_0 for each row execute function noop()`, ``},
		{`create rule r as on insert to acct do nothing; alter table acct enable always rule r`,
			`immovable enabled_triggers acct r`},

		{`alter table home add constraint k foreign key (n) references ref`, ``},
		{`alter table home add constraint k foreign key (n) references home`, ``},
		{`alter table home add constraint k foreign key (n) references acct not valid`, `wrong to_sharded home k`},
		{`alter table home add constraint k foreign key (id, n) references item_0`, `wrong to_sharded home k`},
		{`alter table ref add constraint k foreign key (n) references home`, `wrong to_home ref k`},
		{`alter table ref add constraint k foreign key (n) references ref`, ``},
		{`alter table ref add constraint k foreign key (n) references acct`, `wrong to_sharded ref k`},
		{`alter table item_0 add constraint k foreign key (id) references home`, `wrong to_home item k`},
		{`alter table item add constraint k foreign key (id) references ref`, ``},
		{`alter table item add constraint k foreign key (acct) references acct`, ``},
		{`alter table item add constraint k foreign key (id) references acct`, `conditional links item k`},

		{`alter table ref set unlogged`, `wrong not_a_table ref`},
		{`alter table ref inherit home`, `wrong inheritance ref`},
		{`alter table ref drop constraint ref_pkey, add primary key (id) deferrable`, `wrong primary_key ref`},
		{`create rule r as on insert to ref do nothing`, `wrong rules ref`},
		{`drop table ref; create table ref (id int primary key)`, `wrong unguarded ref`},
	} {
		if got := summary(check.Findings(after(t, conn, c[0]), layout)); got != c[1] {
			t.Errorf("after %s:\n got %s\nwant %s", c[0], got, c[1])
		}
	}

	chain := after(t, conn, `create table far (id int primary key); alter table home add foreign key (n) references far;
		alter table ref add foreign key (n) references home`)
	if got := check.Findings(chain, layout)[0].Cure; !strings.HasSuffix(got, "too: public.home public.far") {
		t.Errorf("the cure lacks tables: %s", got)
	}

	const old, more = `alter table home add constraint k foreign key (n) references acct;`, `alter table ref set unlogged`
	before, now := check.Findings(after(t, conn, old), layout), check.Findings(after(t, conn, old+more), layout)
	if got := summary(check.Added(before, now)); got != `wrong not_a_table ref` {
		t.Errorf("the migration has added: %s", got)
	}
}

func TestCodeIsJudgedByTheLayout(t *testing.T) {
	t.Parallel()
	conn := connect(t, rig.Postgres(t).Database(t), base+`create sequence s;
create function own() returns trigger language plpgsql as 'begin delete from acct where id = new.acct; return null; end';
create function other() returns trigger language plpgsql as 'begin delete from acct where id = new.id; return null; end';
create function draws() returns trigger language plpgsql as $$ begin new.n := nextval('s'); return new; end $$;
create trigger a after insert on item for each row execute function own();
create trigger b after delete on item for each row execute function other();
create trigger c before insert on acct for each row execute function draws()`)
	db, err := fetch.Definitions(t.Context(), conn, fetch.Parts{Code: true, IfRun: true})
	rig.Must(t, err)
	for lenient, level := range map[bool]string{false: "wrong", true: "conditional"} {
		l := layout
		l.Lenient = lenient
		found := slices.DeleteFunc(check.Findings(db, l), func(f check.Finding) bool {
			return f.Kind != check.Code && f.Kind != check.DrawsNumbers
		})
		slices.SortFunc(found, func(a, b check.Finding) int { return strings.Compare(a.Table, b.Table) })
		if got, want := summary(found), "note draws_numbers acct public.s; "+level+" code item b"; got != want {
			t.Errorf("got %s\nwant %s", got, want)
		}
	}
}

func TestShardsDifferOnlyInWhatRowsDependOn(t *testing.T) {
	t.Parallel()
	conn := connect(t, rig.Postgres(t).Database(t), base)
	home := check.Shard{Name: "s1", Definitions: after(t, conn, ``)}
	for _, c := range [][2]string{
		{`alter table home add x int; create index on acct (n); alter table acct drop n, add n int default 1`, ``},
		{`alter table acct alter n type bigint, add "X" int`, `wrong differs acct "X", n`},
		{`alter table acct alter n set not null`, `wrong differs acct n`},
		{`alter table item drop constraint item_pkey, add primary key (id, acct)`, `wrong differs item primary key`},
		{`drop table acct`, `wrong one_sided acct`},
		{`drop trigger ringside_guard on acct`, `wrong guards_differ acct`},
		{`alter table ref drop id, add id int primary key`, `wrong differs ref order`},
		{`alter table ref add foreign key (n) references ref on delete set null (n)`, `wrong differs ref foreign keys`},
	} {
		other := check.Shard{Name: "s2", Definitions: after(t, conn, c[0])}
		for _, found := range [][]check.Finding{check.Differences(home, other, layout), check.Differences(other, home, layout)} {
			if got := summary(found); got != c[1] {
				t.Errorf("after %s:\n got %s\nwant %s", c[0], got, c[1])
			}
		}
	}
}

// A role without any right describes tables that another transaction has locked.
func TestTheDescriptionNeedsNoRightAndWaitsForNoLock(t *testing.T) {
	t.Parallel()
	owned := rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{})
	connect(t, owned.DSN, base+`
alter table acct add s serial, add i int generated always as identity, add x text default 'n' || nextval('acct_s_seq'),
	add foreign key (n) references ref; commit; begin; lock acct, item, ref, home; alter sequence acct_s_seq restart`)
	conn := connect(t, owned.OtherDSN, `set lock_timeout = 1`)
	db, err := fetch.Definitions(t.Context(), conn, fetch.Parts{Guards: true, Code: true})
	rig.Must(t, err)
	acct := db.Find("acct")
	var sequences []string
	for _, s := range acct.Sequences {
		sequences = append(sequences, fmt.Sprintf("%s %s %t", s.Column, s.Quoted, s.Direct))
	}
	drawn := []string{"s public.acct_s_seq true", "i public.acct_i_seq true", "x public.acct_s_seq false"}
	if !slices.Equal(sequences, drawn) {
		t.Errorf("the sequences are %q", sequences)
	}
	planned := check.Layout{Sharded: []check.Sharded{{Table: "home", Column: "id", Planned: true}, layout.Sharded[0]},
		Reference: layout.Reference}
	const want = "immovable ownership home; immovable schema home public; immovable rights home; " +
		"immovable rights acct; immovable triggers acct; immovable ownership ref"
	if got := summary(check.Findings(db, planned)); got != want {
		t.Errorf("got %s\nwant %s", got, want)
	}
}

func TestRequirementsFollowTheTopology(t *testing.T) {
	server := pgcatalog.Server{Connections: 100, Users: []pgcatalog.User{
		{Name: "app", Exists: true, MayLogIn: true}, {Name: "absent"}, {Name: "barred", Exists: true},
	}}
	for level, intents := range map[check.Level][]check.Intent{
		check.Note:      {{Shards: 1, Sharded: true, Reference: true}, {Shards: 2, Spread: true}},
		check.Immovable: {{Shards: 2, Sharded: true}},
		check.Wrong:     {{Shards: 2, Reference: true}, {Shards: 2, Sharded: true, Spread: true}},
	} {
		want := fmt.Sprintf("%s prepared_transactions; %[1]s sql_users  absent; %[1]s sql_users  barred", level)
		for _, in := range intents {
			if got := check.Requirements(server, in); got != nil {
				t.Errorf("%+v, without the SQL port: %s", in, summary(got))
			}
			in.SQLPort = true
			if got := summary(check.Requirements(server, in)); got != want {
				t.Errorf("%+v:\n got %s\nwant %s", in, got, want)
			}
		}
	}
}
