package origin

import (
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/rig"
	"ringside/shard/keyspace"
)

func triggerFunction(name, body string) string {
	return `create function ` + name + `() returns trigger language plpgsql as $$ begin ` + body + ` end $$`
}

func TestATriggerThatChangesTheKeyIsRefused(t *testing.T) {
	t.Parallel()
	f := newRowFixture(t, Config{}, "", []string{"order:{tenant}:{id:int} orders tenant"},
		`create table orders (tenant text, id int, n int, primary key (tenant, id))`,
		`insert into orders values ('Old', 1, 0), ('taken', 1, 0)`,
		triggerFunction("fold", `new.tenant := lower(new.tenant); return new;`),
		`create trigger fold before insert or update on orders for each row execute function fold()`)
	f.exec(`select ringside.attach('orders', 'tenant')`)
	f.setOwner(f.key("order:far:1").ShardVnode, "moved")
	for _, k := range []string{"order:Acme:1", "order:Far:1", "order:Old:1"} {
		f.want(`SET `+k+` {"n":1}`, "BADROW changes the key")
		f.want(`INCR `+k+` n`, "BADROW changes the key")
	}
	f.want(`NX order:Acme:1 {}`, "BADROW changes the key")
	f.want(`NX order:Taken:1 {"n":1}`, "BADROW trigger")
	f.want(`SET order:acme:1 {"n":1}`, "inserted")
	f.wantSQL(`select string_agg(tenant || n, ' ' order by lower(tenant)) from orders`, "acme1 Old0 taken0")
}

func TestAWriteThatATriggerSuppressesIsRolledBack(t *testing.T) {
	t.Parallel()
	f := newRowFixture(t, Config{}, "", []string{"r:{id:int} r"},
		`create table r (id bigint primary key, n int)`, `insert into r values (1, 0)`, `create table log (op text)`,
		triggerFunction("veto", `insert into log values (tg_op); return null;`),
		`create trigger veto before insert or update or delete on r for each row execute function veto()`)
	for _, command := range []string{
		`SET r:1 {"n":1}`, `XX r:1 {"n":1}`, `INCR r:1 n`, `DEL r:1`, `SET r:2 {"n":1}`, `NX r:2 {}`, `INCR r:2 n`,
	} {
		f.want(command, "BADROW suppresses")
	}
	f.want(`NX r:1 {"n":1}`, "nothing")
	f.want(`XX r:2 {"n":1}`, "nothing")
	f.want(`DEL r:2`, "nothing")
	f.wantSQL(`select count(*)::text from log`, "0")
	f.want(`GET r:1`, `{"id":1,"n":0}`)
}

// As in psql, the delete reports no row, and the trigger's update stands.
func TestATriggerMayTurnADeleteIntoAnUpdate(t *testing.T) {
	t.Parallel()
	f := newRowFixture(t, Config{}, "", []string{"r:{id:int} r"},
		`create table r (id bigint primary key, gone bool)`, `insert into r values (1, false)`,
		triggerFunction("soft", `update r set gone = true where id = old.id; return null;`),
		`create trigger soft before delete on r for each row execute function soft()`)
	f.want(`DEL r:1`, "nothing")
	f.want(`GET r:1`, `{"id":1,"gone":true}`)
}

func TestARedundantUpdateThatIsSkippedSucceeds(t *testing.T) {
	t.Parallel()
	f := newRowFixture(t, Config{}, "", []string{"r:{id:int} r"},
		`create table r (id bigint primary key, name text not null, n int, doc json, list int[]) partition by hash (id)`,
		`create table r0 partition of r for values with (modulus 1, remainder 0)`,
		`create trigger z before update on r for each row execute function suppress_redundant_updates_trigger()`)
	const row = ` r:1 {"n":3,"doc":{"a":1},"list":[1]}`
	f.want(`SET r:1 {"name":"a"}`, "inserted")
	for _, command := range []string{`SET` + row, `SET` + row, `XX` + row, `KEEP r:1 n`} {
		f.want(command, "changed")
	}
	op := keyspace.Op{Kind: keyspace.Increment, Key: f.key("r:1"), Column: "n"}
	if out, err := f.Write(t.Context(), "s1", at, op, nil); err != nil || out.Value != 3 {
		t.Errorf("an increment by 0: %+v, %v", out, err)
	}
}

// The statement's snapshot still shows the row, which must not be taken for one that a trigger has kept.
func TestAWriteThatWaitsForADeleteFindsNoRow(t *testing.T) {
	t.Parallel()
	f := newRowFixture(t, Config{}, "", []string{"r:{id:int} r"}, `create table r (id bigint primary key, n int)`)
	for command, want := range map[string]string{`SET r:1 {"n":1}`: "inserted", `XX r:1 {"n":1}`: "nothing", `DEL r:1`: "nothing"} {
		f.exec(`delete from r; insert into r values (1, 1)`)
		f.exec(`begin; delete from r`)
		var write sync.WaitGroup
		write.Go(func() { f.want(command, want) })
		rig.Await(t, "the write waits for the row", func() bool {
			return f.text(`select count(*)::text from pg_locks where pg_backend_pid() = any(pg_blocking_pids(pid))`) != "0"
		})
		f.exec(`commit`)
		write.Wait()
	}
}

func TestRulesAndRaisedErrorsAreTheRowsFault(t *testing.T) {
	t.Parallel()
	f := newRowFixture(t, Config{}, "", []string{"r:{id:int} r"},
		`create table r (id bigint primary key, code text)`, `insert into r values (1)`, `create table log (id bigint)`,
		triggerFunction("fail", `raise 'not today' using errcode = new.code;`),
		`create trigger fail before update on r for each row when (new.code <> '') execute function fail()`)
	for _, code := range []string{"42501", "42P01", "0A000", "XX000", "57014", "57P01", "08006", "53300", "25006"} {
		f.want(`SET r:1 {"code":"`+code+`"}`, "BADROW not today")
	}
	for _, action := range []string{`also insert into log values (1)`, `instead nothing`} {
		for event, command := range map[string]string{"insert": `SET r:2 {}`, "update": `XX r:1 {"code":""}`, "delete": `DEL r:1`} {
			f.exec(`create rule odd as on ` + event + ` to r do ` + action)
			f.want(command, "BADROW table r on shard s1")
			f.want(`GET r:1`, `{"id":1,"code":null}`)
			f.wantProblems("r: rules")
			f.exec(`drop rule odd on r`)
		}
	}
	f.wantSQL(`select count(*)::text from log`, "0")
}

func TestBlame(t *testing.T) {
	const raise, inTrigger = "exec_stmt_raise", "PL/pgSQL function f() line 1"
	for _, c := range []struct {
		codes, severity, routine, where string
		want                            blame
	}{
		{"22P02 22021 23505 21000 27000 44000 54000 P0001 UE001", "ERROR", "", "", blameRow},
		{"42703 42804 42846 428C9 42601 0A000 XX000", "ERROR", "", "", blameRow},
		{"42501 42P01 42P10 42883 42809 55000 3F000 XX001", "ERROR", "", "", blameTable},
		{"42501 42P01 55000 38000", "ERROR", "", inTrigger, blameRow},
		{"42501 57014 08006 53300 25006", "ERROR", raise, inTrigger, blameRow},
		{"RS001 RS002 RS003 40001 40P01 55P03", "ERROR", raise, inTrigger, blameTime},
		{"57014 53100 53200 58030 25006 25P02 40P01 55P03", "ERROR", "", inTrigger, blameTime},
		{"08P01 26000 42P05 34000 72000", "ERROR", "", "", blameTime},
		{"57P01 25P03 28P01 3D000 42501 XX000", "FATAL", "", "", blameTime},
	} {
		for code := range strings.FieldsSeq(c.codes) {
			err := &pgconn.PgError{Code: code, SeverityUnlocalized: c.severity, Routine: c.routine, Where: c.where}
			if got := blameFor(err); got != c.want {
				t.Errorf("%s %s by %q in %q: got %d, want %d", c.severity, code, c.routine, c.where, got, c.want)
			}
		}
	}
}
