package guest

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
)

// A command that would make working statements fail is refused before it changes anything, and status names what a
// cluster lacks that is in such a state already.
func TestChangesThatTheServersCannotServeAreRefused(t *testing.T) {
	t.Parallel()
	c := prepare(t, plan{spares: 1, ownServer: true, config: "invalidation: off", schema: `
		create table cities (id int primary key, visits int); create table labels (id int primary key);
		create table customers (id int primary key, city int references cities); create table log (id int primary key)`})
	a, home, second := c.first(), c.databases[0], c.databases[1]
	port := []string{fmt.Sprintf("users: [{ name: %s, password: secret }]", home.Owner), "database: app"}
	restart := func(sql []string) {
		a.MustStop()
		c.Plan.SQL = sql
		a.MustStart()
	}
	c.Plan.SQL = port
	home.exec("insert into cities values (1, 0)")
	a.MustStart()
	a.MustRun("table", "reference", "cities", "--wait")
	a.MustRun("table", "shard", "customers", "--by", "id", "--wait")
	const prepared, mute = "max_prepared_transactions", "session_replication_role"
	rig.Command{}.Run(t, a.Binary, "doctor", "-c", a.ConfigFile).Succeeds(prepared, mute)

	bare := c.server.OwnedDatabase(t, realpg.OwnedOptions{})
	a.wantFailure("shard add s2 --copy-schema "+bare.DSN, "shard s1, shard s2: "+prepared+" is 0", "restart", mute)
	if got := (&database{Owned: bare, c: c}).query(`select count(*)::text from pg_class where oid >= 16384`); got != "0" {
		t.Errorf("the refused command has made %s relations", got)
	}
	second.exec("drop table customers; alter table cities add mayor text")
	a.wantFailure("shard add s2 "+second.DSN, prepared, "other columns on shard s2", "customers is on shard s1, not on shard s2")
	write := rig.Connect(t, fmt.Sprintf("postgres://%s:secret@%s/app?sslmode=disable", home.Owner, a.Postgres))
	_, err := write.Exec(t.Context(), "update cities set visits = visits + 1")
	rig.Must(t, err)
	rig.Must(t, write.Close(t.Context()))
	a.MustRun("status")

	t.Log("without the SQL port nothing commits on several shards")
	restart(nil)
	second.exec("alter table cities drop mayor; create table customers (id int primary key, city int references cities)")
	a.wantFailure("shard add s2 "+second.DSN, mute)
	for _, d := range c.databases {
		d.hold("grant set on parameter " + mute + " to " + d.Owner + "; commit")()
	}
	a.MustRun("shard", "add", "s2", second.DSN, "--wait")
	a.MustRun("table", "shard", "customers", "--by", "id", "--wait")
	a.MustRun("move", "plan")

	t.Log("a cluster that has got there keeps starting")
	restart(port)
	wantStatus := func(parts ...string) {
		t.Helper()
		rig.Eventually(t, func() error {
			if r := a.Run("status"); r.Code != 1 || !rig.ContainsAll(strings.Join(strings.Fields(r.Stdout), " "), parts...) {
				return fmt.Errorf("want %q: %v", parts, r)
			}
			return nil
		})
	}
	wantStatus("shard s1: "+prepared+" is 0", "shard s2: "+prepared+" is 0")
	for _, command := range []string{"table reference labels", "table shard log --by id", "move start"} {
		a.wantFailure(command, prepared+" is 0")
	}
	a.wantTable("public.labels", "home", "ready")
	a.wantTable("public.log", "home", "ready")
	a.MustRun("table", "shard", "customers", "--by", "id", "--dry-run") // a repair

	t.Log("status, doctor and move plan agree on the tables")
	c.exec("alter table customers add files oid[]; select lo_create(0)")
	wantStatus("column files of table public.customers can refer to large objects")
	a.wantFailure("move start", "column files of table public.customers can refer to large objects")
	if r := (rig.Command{}).Run(t, a.Binary, "doctor", "-c", a.ConfigFile); r.Code != 1 ||
		!rig.ContainsAll(r.Stdout, "large objects do not move", prepared) {
		t.Error(r)
	}
}
