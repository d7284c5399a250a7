package check_test

import (
	"slices"
	"testing"

	"ringside/internal/check"
	"ringside/internal/pgcatalog"
	"ringside/internal/rig"
)

// Guards P10: a command must know each index whose probes a shard would refuse.
func TestIndexesThatCannotBeProbedAreFound(t *testing.T) {
	t.Parallel()
	conn := connect(t, rig.Postgres(t).Database(t), base)
	const (
		unique   = `alter table acct add unique (n);`
		deferred = `alter table acct add unique (n) deferrable;`
		before   = `create trigger g before insert on acct for each row execute function noop();`
		found    = `wrong unprobed acct acct_n_key`
	)
	type rights = func(*pgcatalog.Role, *pgcatalog.Access)
	secured := func(_ *pgcatalog.Role, a *pgcatalog.Access) { a.Secured = true }
	cannotMute := func(r *pgcatalog.Role, _ *pgcatalog.Access) { r.MayMute = false }
	cannotDelete := func(_ *pgcatalog.Role, a *pgcatalog.Access) { a.Lacks = []string{"delete"} }
	for _, c := range []struct {
		migration string
		change    rights // of a role that has all it needs
		want      string
	}{
		{unique, nil, ``},
		{``, secured, ``},
		{unique, secured, found},
		{`create unique index accepted on acct (n)`, secured, ``},
		{unique, func(_ *pgcatalog.Role, a *pgcatalog.Access) { a.Owns = false }, found},
		{unique, func(_ *pgcatalog.Role, a *pgcatalog.Access) { a.UsesSchema = false }, found},
		{unique, cannotDelete, found},
		{deferred, cannotDelete, ``},
		{unique + before, nil, ``},
		{unique + before, cannotMute, found},
		{deferred + before, cannotMute, ``},
		{unique + before + `alter table acct enable always trigger g`, nil, found},
		{unique + `create trigger g before update on acct for each row execute function noop()`, cannotMute, ``},
		{unique + `create rule r as on insert to acct do nothing`, cannotMute, found},
		{unique + `alter table acct disable trigger user`, nil, found},
		{unique + `drop trigger ringside_guard on acct`, nil, found},
		{`create unique index leaf on item_0 (id)`, secured, `wrong unprobed item leaf`},
		{`alter table acct add constraint same exclude (id with =)`, secured, ``},
	} {
		db := after(t, conn, c.migration)
		db.Role = &pgcatalog.Role{Quoted: "ringside", MayMute: true}
		for _, table := range db.Tables {
			table.Access = &pgcatalog.Access{Owns: true, Owner: "app", UsesSchema: true}
			if c.change != nil {
				c.change(db.Role, table.Access)
			}
		}
		l := layout
		l.PerShard = []string{"public.accepted"}
		got := slices.DeleteFunc(check.Findings(db, l), func(f check.Finding) bool { return f.Kind != check.Unprobed })
		if summary(got) != c.want {
			t.Errorf("after %s:\n got %s\nwant %s", c.migration, summary(got), c.want)
		}
	}
}
