package origin

import (
	"encoding/json"
	"reflect"
	"slices"
	"testing"

	"ringside/internal/local/realpg"
	"ringside/internal/pgcatalog"
	"ringside/internal/rig"
)

func TestSystemCatalogDescribesWhatRoutingNeeds(t *testing.T) {
	f := fixtureAt(t, rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{}).DSN, Config{}, `
create domain code as varchar(3); create domain tenant as code;
create table users (gone int, tenant tenant not null, id int, primary key (tenant, id)) partition by range (id);
alter table users drop gone;
create table users_1 partition of users default;
create unique index by_id on users_1 (id, lower(tenant)) include (tenant);
create function total() returns bigint begin atomic select count(*) from users; end;
create function twice(int) returns int immutable language sql as 'select 2 * $1';
create view active as select total() from users_1;
create table notes (id int); create policy mine on notes using (exists (table active));
create table orders (a serial, b bigint generated always as identity, c bigint default nextval('orders_a_seq') + 1,
	d int default 1, e int generated always as (d + 1) stored);
alter table orders enable row level security;
create view hidden with (security_barrier) as table orders;
create aggregate latest(date) (sfunc = date_larger, stype = date, sortop = >);
create temporary table scratch (id int)`)
	f.exec(`select ringside.guard_table('users', 'tenant')`)

	// A migration that holds its locks does not hold the query up.
	f.exec(`begin; lock users, notes, active`)
	stamp, encoded, err := f.SystemCatalog(t.Context(), "s1")
	f.exec(`rollback`)
	var c pgcatalog.Snapshot
	if err == nil {
		err = json.Unmarshal(encoded, &c)
	}
	if err != nil {
		t.Fatal(err)
	}
	relations, functions := map[string]pgcatalog.Relation{}, map[string]pgcatalog.Function{}
	for _, r := range c.Relations {
		relations[r.Name] = r
	}
	for _, fn := range c.Functions {
		functions[fn.Name] = fn
	}
	users, partition, index := relations["users"], relations["users_1"], relations["by_id"]
	columns := []pgcatalog.Column{
		{Name: "tenant", Type: 1043, Modifier: 3 + 4, NotNull: true}, {Name: "id", Type: 23, Modifier: -1, NotNull: true},
	}
	a, b := relations["orders_a_seq"].OID, relations["orders_b_seq"].OID
	defaults := []pgcatalog.Column{
		{Name: "a", Type: 23, Modifier: -1, NotNull: true, Default: true, Sequence: a, UsesSequence: true},
		{Name: "b", Type: 20, Modifier: -1, NotNull: true, Identity: "a", Sequence: b, UsesSequence: true},
		{Name: "c", Type: 20, Modifier: -1, Default: true, UsesSequence: true},
		{Name: "d", Type: 23, Modifier: -1, Default: true},
		{Name: "e", Type: 23, Modifier: -1, Generated: true},
	}
	for what, holds := range map[string]bool{
		"columns":        reflect.DeepEqual(users.Columns, columns),
		"defaults":       reflect.DeepEqual(relations["orders"].Columns, defaults),
		"security":       relations["orders"].RowSecurity && relations["hidden"].SecurityBarrier && !users.RowSecurity,
		"aggregates":     functions["sum"].Kind == "a" && functions["latest"].Kind == "a" && functions["latest"].Extreme,
		"volatility":     functions["random"].Volatility == "v" && functions["twice"].Volatility == "i",
		"sets":           functions["unnest"].ReturnsSet && !functions["total"].ReturnsSet,
		"primary key":    slices.Equal(slices.Sorted(slices.Values(users.PrimaryKey)), []string{"id", "tenant"}),
		"guard":          users.GuardedBy == "tenant" && partition.GuardedBy == "",
		"partition":      users.Kind == "p" && slices.Equal(partition.Parents, []uint32{users.OID}),
		"index":          index.Unique && index.Table == partition.OID && slices.Equal(index.Distinguishes, []string{"id"}),
		"view":           slices.Contains(relations["active"].Uses.Relations, partition.OID),
		"view's call":    slices.Equal(relations["active"].Uses.Functions, []uint32{functions["total"].OID}),
		"policy":         slices.Contains(relations["notes"].Uses.Relations, relations["active"].OID),
		"parsed body":    slices.Equal(functions["total"].Uses.Relations, []uint32{users.OID}),
		"source":         functions["twice"].Source == "select 2 * $1" && functions["twice"].Immutable,
		"built-in":       relations["pg_class"].Schema == "pg_catalog" && functions["now"].Schema == "pg_catalog",
		"temporary left": relations["scratch"].OID == 0,
	} {
		if !holds {
			t.Errorf("wrong: %s", what)
		}
	}

	for _, step := range []struct {
		sql     string
		changes bool
	}{
		{`insert into users values ('a', 1); analyze users`, false},
		{`create temporary table more (id serial primary key); create function pg_temp.f() returns int return 1`, false},
		{`alter table users rename tenant to customer`, true},
		{`alter table notes add body text`, true},
		{`alter table orders alter d set default 2`, true},
		{`create or replace view active as select 1::bigint as total`, true},
		{`create or replace function twice(int) returns int language sql as 'select $1 + $1'`, true},
		{`create table tags (name text primary key)`, true},
		{`alter table notes add foreign key (body) references tags on delete cascade`, true},
		{`create domain positive as int`, true}, // ResultCatalog lists the types
		{`alter domain positive add check (twice(value) > 0)`, true},
		{`drop policy mine on notes`, true},
		{`select ringside.detach('users')`, true},
		{`alter table users detach partition users_1`, true},
		{`alter schema public rename to shop`, true},
	} {
		f.exec(step.sql)
		next, err := f.CatalogStamp(t.Context(), "s1")
		if err != nil || (next != stamp) != step.changes {
			t.Errorf("%s: the stamp went from %s to %s: %v", step.sql, stamp, next, err)
		}
		stamp = next
	}
}
