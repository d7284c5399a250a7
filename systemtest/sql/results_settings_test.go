package sql

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgtype"

	"ringside/internal/rig"
)

// Guards docs/reference/sql.md#cached-answers-to-set-and-show: a request whose reads all hit takes no session for
// its settings, and gets PostgreSQL's bytes.
func TestSettingsOfARequestTakeNoSession(t *testing.T) {
	t.Parallel()
	c := start(t, resultsPlan(1, 1)) // the parts watch its sessions, so they run one after another
	connect(t, c.endpoint()).exec(`insert into labels values (null, 'red'), (null, 'blue');
insert into elsewhere.labels values (1, 'far'); grant usage on schema elsewhere to other;
grant select on labels, elsewhere.labels to other`)
	for _, part := range []struct {
		name string
		run  func(*testing.T, *cluster)
	}{
		{"drivers", settingsOfDrivers}, {"errors and notices", refusedSettings}, {"blocks", settingsInBlocks},
		{"other clients", settingsOfOthers}, {"a kept session", settingsInAKeptSession},
		{"rights", settingsThatNeedRights}, {"defaults", settingsUnderNewDefaults},
		{"the sidecar's rules", rulesOfSettings}, {"a user's set_config", ownSetConfig},
		{"escapes that change within a message", escapesWithinAMessage},
	} {
		t.Run(part.name, func(t *testing.T) { part.run(t, c.handle(t)) })
	}
}

// visit plays a script with new twins, which then leave. parameters are more of their connection strings.
func visit(c *cluster, user, parameters string, s script) string {
	c.Helper()
	w := twins{t: c, sidecar: c.First()}
	w.endpoint = dial(c, dsn(c.First().Postgres, user, "app")+parameters)
	w.shard = dial(c, c.direct(0, user)+parameters)
	defer w.endpoint.drop()
	defer w.shard.drop()
	return w.play(s)
}

// settingsInSession reads what a server has, so it takes a session.
const settingsInSession = `Q select current_setting('search_path'), current_setting('TimeZone'),
current_setting('DateStyle'), current_setting('work_mem'), current_setting('client_encoding'),
current_setting('transaction_isolation'), current_setting('transaction_read_only'),
nullif(current_setting('app.user_id', true), '')`

// visitAlone repeats a visit that ends with a read, until that has hit and no session has been sent anything.
func visitAlone(c *cluster, parameters string, s script) {
	c.Helper()
	w := sessionWatcher{admin: connect(c, c.direct(0, "other"))}
	defer w.admin.close()
	s += "|" + countLabels
	rig.Eventually(c, func() error {
		used, hits := w.lastUse(), resultHits(c.First())
		answers := visit(c, "other", parameters, s)
		if used == "NULL" || w.lastUse() != used || resultHits(c.First()) == hits {
			return fmt.Errorf("not from the sidecar alone: %s\n%s", s, answers)
		}
		return nil
	})
	visit(c, "other", parameters, s+"|"+settingsInSession)
}

func settingsOfDrivers(_ *testing.T, c *cluster) {
	inBlock := "Q BEGIN|Q SET " + unreportedSetting(c) + "|" + countLabels
	for _, s := range []script{
		// MediaWiki
		"Q SET client_encoding = 'UTF8'|Q SET datestyle = 'ISO, YMD'|Q SET timezone = 'GMT'|" +
			"Q SET standard_conforming_strings = on|Q SET bytea_output = 'escape'|Q SET search_path = elsewhere|" +
			"Q SHOW search_path",
		// Rails
		"Q SET client_min_messages TO 'warning'|Q SET intervalstyle = iso_8601|Q SET SESSION timezone TO 'UTC'|" +
			"Q SET SESSION statement_timeout TO DEFAULT|Q SHOW max_identifier_length|Q SHOW TIME ZONE",
		// PDO
		"P a set names 'latin1'|S|B - a|DP -|E - 0|S|Q DEALLOCATE a|P b show server_version|S|B - b|DP -|E - 0|S",
		// JDBC, with a name by which lastUse finds the sessions
		"P - SET extra_float_digits = 3|B - -|E - 1|S|P - SET application_name = 'ringside JDBC'|B - -|E - 1|S|" +
			"P - SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY|B - -|E - 1|S|" +
			"P - SHOW TRANSACTION ISOLATION LEVEL|B - -|DP -|E - 0|S",
		// Django
		"Q SELECT set_config('TimeZone', 'Asia/Tokyo', false)",
		// pgx and lib/pq
		"P s select set_config($1, $2, false)|DS s|S|B - s timezone America/Lima|E - 0|S|B - s app.user_id 7|E - 0|S|" +
			"P - show datestyle|DS -|S|B - -|E - 1|S",
		"Q SET TIME ZONE -7; SET work_mem = 2048; SHOW work_mem; RESET work_mem; SHOW work_mem;",
		"Q SET default_transaction_read_only = on|Q SET default_transaction_read_only TO DEFAULT",
		"Q set app.user_id = 7|Q set search_path = elsewhere|Q reset all",
		// psycopg
		inBlock + "|Q show search_path|Q COMMIT",
		inBlock + "|Q ROLLBACK",
		"Q BEGIN|P - show work_mem|B - -|E - 1|S|E - 1|S|Q COMMIT",
	} {
		visitAlone(c, "", s)
	}
}

// unreportedSetting returns an assignment that changes no reported parameter, if possible one that changes an answer.
func unreportedSetting(c *cluster) script {
	w := dial(c, c.direct(0, "other"))
	defer w.drop()
	if _, reported := w.ParameterStatuses["search_path"]; reported { // from version 18 on
		return "work_mem = 2048"
	}
	return "search_path = elsewhere"
}

// visitTwice meets whatever the first visit has left in the sidecar's memory.
func visitTwice(c *cluster, s script) string {
	c.Helper()
	visit(c, "other", "", s)
	return visit(c, "other", "", s)
}

func refusedSettings(t *testing.T, c *cluster) {
	for _, test := range []struct {
		s    script
		want string
	}{
		{"Q set work_mem = 'much'", "E 22023"},
		{"Q set enable_nonsense = on", "E 42704"},
		{"Q set server_version = '1'", "E 55P02"},
		{"P - show enable_nonsense|S", "E 42704"},
		{"Q select set_config('work_mem', '2048', false), set_config('timezone', 'Mars', false)", "E 22023"},
		{"Q set work_mem = 2048; set timezone = 'Mars'", "E 22023"},
		{"Q set work_mem = 2048; select 1/0", "E 22012"},
		{"P - set work_mem = 2048|B - -|E - 0|P - select 1/0|B - -|E - 0|S", "E 22012"},
		{"Q begin|Q set timezone = 'Mars'|Q set work_mem = 2048|Q commit", "E 25P02"},
		{"Q begin|Q deallocate nothing_such|Q show work_mem|Q commit", "E 25P02"},
		{script("Q set application_name = '" + strings.Repeat("x", 70) + "'"), "N 42622"},

		// A Query is one transaction. A statement is read in the encoding of its Parse, and a row sent in that of
		// its end.
		{"Q set default_transaction_isolation = 'serializable'; show transaction_isolation", "read committed"},
		{"Q set names 'latin1'|P s select set_config('app.user_id', 'ë', false)|S|Q set names 'utf8'|B - s|E - 0|S", "Ã«"},
		{"P - select set_config('app.user_id', $1, false), set_config('client_encoding', 'latin1', false)|" +
			"B - - Zoë|E - 0|S", `Zo\xeb`},
	} {
		if answers := visitTwice(c, test.s+"|"+settingsInSession); !strings.Contains(answers, test.want) {
			t.Errorf("%s: want %s, got\n%s", test.s, test.want, answers)
		}
	}
}

func settingsInBlocks(t *testing.T, c *cluster) {
	const set = "Q set work_mem = 2048|"
	for _, s := range []script{
		set + "Q rollback",
		set + "Q set work_mem = 4096|Q rollback",
		set + settingsInSession + "|Q rollback",
		set + settingsInSession + "|Q commit",
		set + "Q set timezone = 'Asia/Tokyo'|Q rollback",
		set + "Q select 1/0|Q commit",
		set + "Q commit and chain|Q rollback",
		set + "Q rollback and chain|Q commit",
		set + "Q savepoint a|Q rollback to a|Q commit",
		"Q savepoint a|" + set + "Q rollback to a|Q commit",
		"Q set local work_mem = 8192|" + set + "Q show work_mem|Q commit",
		"Q set local work_mem = 8192|Q show work_mem|Q commit",
		"Q set default_transaction_isolation = 'serializable'|" + settingsInSession + "|Q commit",
		"Q set transaction isolation level repeatable read|Q show transaction_isolation|Q commit",
	} {
		visitTwice(c, "Q begin|"+s+"|"+settingsInSession)
	}
	visitTwice(c, "Q begin isolation level serializable|Q show transaction_isolation|Q commit")

	for range 2 {
		w := newTwins(c, c.First(), 0, "other")
		for _, sql := range []string{
			"set timezone = 'Asia/Tokyo'", "begin", "set timezone = 'America/Lima'", "select 1/0", "rollback", "reset timezone",
		} {
			rig.Must(t, differ(sql+", with ParameterStatus", w.endpoint.query(sql), w.shard.query(sql)))
		}
	}

	// A setting that was rolled back goes on existing, also while another client has the session that has seen it.
	undone, holder := newTwins(c, c.First(), 0, "other"), newTwins(c, c.First(), 0, "other")
	undone.play("Q begin|Q set app.undone = 1|Q rollback")
	holder.play("Q set app.undone = 1|Q begin|" + settingsInSession)
	undone.play("Q select current_setting('app.undone')")
	holder.play("Q commit")

	// The snapshot of REPEATABLE READ is that of its first SELECT.
	for range 2 {
		w := newTwins(c, c.First(), 0, "other")
		w.play("Q begin isolation level repeatable read|Q select set_config('work_mem', '2048', false)")
		connect(t, c.endpoint()).exec("insert into labels values (null, 'late')")
		w.play(countLabels + "|Q commit")
	}
}

// The same statement has another outcome for another role, after other settings, and after another start-up.
func settingsOfOthers(t *testing.T, c *cluster) {
	owner := connect(t, c.endpoint())
	owner.exec("alter role app set work_mem = '7MB'")
	defer owner.exec("alter role app reset work_mem")
	for range 2 {
		for _, user := range []string{"app", "other"} {
			visit(c, user, "", "Q show work_mem")
		}
		for _, order := range []script{"DMY", "YMD"} {
			visit(c, "other", "", "Q set datestyle = "+order+"|Q select set_config('datestyle', 'SQL', false)")
		}
		for _, parameters := range []string{"", "&work_mem=5MB", "&work_mem=6MB"} {
			for _, reset := range []script{"Q reset work_mem", "Q reset all"} {
				visit(c, "other", parameters, "Q set work_mem = 2048|"+reset+"|Q show work_mem|"+settingsInSession)
			}
		}
	}
	visitAlone(c, "&work_mem=5MB", "Q set work_mem = 2048|Q set work_mem to default|Q show work_mem")
}

// A session keeps a setting whose name is computed, and is never reset meanwhile.
func settingsInAKeptSession(_ *testing.T, c *cluster) {
	const set = "Q set work_mem = 2048|Q show work_mem|"
	visitTwice(c, set+settingsInSession)
	visitTwice(c, "Q select set_config(k, '1', false) from (values ('app.user_id')) v (k)|"+set+settingsInSession)
}

// No poll notices these changes, so the sidecar must remember nothing that they concern.
func settingsThatNeedRights(t *testing.T, c *cluster) {
	c.admin(0, "alter role other set session_preload_libraries = plpgsql")
	defer c.admin(0, "alter role other reset session_preload_libraries")
	rig.Await(t, "sessions that have loaded the library", func() bool {
		fresh := connect(t, dsn(c.First().Postgres, "other", "app"))
		defer fresh.close()
		return fresh.exec("select count(*) from pg_settings where name = 'plpgsql.variable_conflict'") == "1"
	})
	for name, value := range map[string]string{"log_temp_files": "1", "plpgsql.variable_conflict": "use_column"} {
		set := script("Q set " + name + " = " + value)
		c.admin(0, "load 'plpgsql'; grant set on parameter "+name+" to other")
		if answers := visitTwice(c, set); strings.Contains(answers, "E 42501") {
			t.Errorf("%s after GRANT:\n%s", set, answers)
		}
		c.admin(0, "revoke set on parameter "+name+" from other")
		if answers := visit(c, "other", "", set); !strings.Contains(answers, "E 42501") {
			t.Errorf("%s after REVOKE:\n%s", set, answers)
		}
	}
	for range 2 {
		visit(c, "app", "", "Q set role other|Q show is_superuser|Q select current_user|Q reset all|Q select current_user")
	}
}

func settingsUnderNewDefaults(t *testing.T, c *cluster) {
	const s = "Q set datestyle = SQL|Q show datestyle|Q set work_mem = 2048|Q reset work_mem|Q show work_mem"
	owner := connect(t, c.endpoint())
	for _, change := range []string{"set datestyle = 'ISO, DMY'", "set work_mem = '9MB'", "reset all"} {
		visitAlone(c, "", s)
		owner.exec("alter database app " + change)
		visit(c, "other", "", s)
	}

	visitAlone(c, "", s)
	c.admin(0, "alter system set work_mem = '11MB'")
	c.admin(0, "select pg_reload_conf()")
	connect(t, dsn(c.First().Postgres, "other", "app")).await("11MB", "show work_mem")
}

func rulesOfSettings(t *testing.T, c *cluster) {
	session := connect(t, c.endpoint())
	for _, sql := range []string{"select set_config('ringside.mover', 'on', false)", "/* ringside: shard=s9 */ show jit"} {
		if rows, err := session.try(sql); err == nil {
			t.Errorf("%s: got %q, want a refusal", sql, rows)
		}
	}
	w := dial(t, c.endpoint())
	if answers := w.query("/* ringside: shard=s9 */ begin") + w.query("show jit"); !strings.Contains(answers, "Error") {
		t.Errorf("in a block on an unknown shard: %s", answers)
	}

	const mostSettings = 256
	for i := range mostSettings - 1 {
		session.exec(fmt.Sprintf("set app.n%d = 1", i))
	}
	session.exec("set jit = off")
	session.wantError("54000", "set app.beyond = 1")

	long := script("Q set app.long = '" + strings.Repeat("x", 5000) + "'")
	watcher := sessionWatcher{admin: connect(t, c.direct(0, "other"))}
	visit(c, "other", "", long)
	used := watcher.lastUse()
	if visit(c, "other", "", long); watcher.lastUse() == used {
		t.Error("the sidecar has remembered a long value")
	}
}

func ownSetConfig(t *testing.T, c *cluster) {
	const s = "Q set search_path = public, pg_catalog|Q select set_config('work_mem', '2048', false)|Q show work_mem"
	const create = "create function set_config(%[1]s, %[1]s, bool) returns text language sql return 'not set'"
	wantOwn := func(answers string) {
		t.Helper()
		if !strings.Contains(answers, "not set") {
			t.Errorf("the built-in function has answered:\n%s", answers)
		}
	}
	owner, w := connect(t, c.endpoint()), newTwins(c, c.First(), 0, "other")
	w.hit(msgQuery("select count(*) from labels")) // so the sidecar has read the catalogs before the change
	visitTwice(c, s)
	owner.exec(fmt.Sprintf(create, "text"))
	wantOwn(visit(c, "other", "", s))

	// One whose arguments fit better is called wherever it is in the search path.
	owner.exec(fmt.Sprintf(create, "varchar"))
	w.hit(msgQuery("select count(*) from labels"))
	call := msgParse("", "select set_config($1, $2, false)", pgtype.VarcharOID, pgtype.VarcharOID)
	wantOwn(w.same(call, msgBind("", "", "work_mem", "2048"), msgExecute("", 0), msgSync))
}

// A server would read the second statement by the old setting.
func escapesWithinAMessage(t *testing.T, c *cluster) {
	client := connect(t, c.endpoint())
	for _, step := range []struct{ before, after string }{{"on", "off"}, {"off", "on"}} {
		client.exec("set standard_conforming_strings = " + step.before)
		change := "set standard_conforming_strings = " + step.after
		_, err := client.PgConn().Exec(t.Context(), change+`; select 'a\\b'`).ReadAll()
		if sqlState(err) != "0A000" {
			t.Errorf("%s: a string with a backslash gives %v, want 0A000", change, err)
		}
		_, err = client.PgConn().Exec(t.Context(), change+`; select 'ab', E'a\\b'`).ReadAll()
		rig.Must(t, err)
	}
}
