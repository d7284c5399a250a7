package sql

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/rig"
)

// Guards "What drivers send" in docs/reference/caching.md: these forms get PostgreSQL's bytes, and use no session.
func TestHitsOfDriversTakeNoSession(t *testing.T) {
	t.Parallel()
	for _, shards := range []int{1, 2} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			t.Parallel()
			c := start(t, resultsPlan(2, shards)) // the parts watch its sessions, so they run one after another
			for shard := range c.shards {
				c.admin(shard, "create role guest admin app")
			}
			connect(t, c.endpoint()).exec(`insert into labels values (null, 'red'), (null, 'blue'), (null, 'red');
insert into elsewhere.labels values (1, 'far'); grant usage on schema elsewhere to other;
grant guest to other; grant select on labels to guest;
grant select, delete on labels, elsewhere.labels, spare to other`)
			for _, part := range []struct {
				name string
				run  func(*testing.T, *cluster)
			}{
				{"a Parse of its own", loneParses}, {"descriptions after DDL", describedAfterDDL},
				{"a pool's reset", poolResets}, {"a row limit", rowLimits}, {"local settings", localSettings},
				{"local settings that are undone", undoneLocals}, {"an application's settings", ownSettings},
			} {
				t.Run(part.name, func(t *testing.T) { part.run(t, c.handle(t)) })
			}
		})
	}
}

// A sessionWatcher has twins of the role other, which no other client and no sidecar uses.
type sessionWatcher struct {
	twins
	admin *client
}

func watchSessions(c *cluster, setup ...string) sessionWatcher {
	return sessionWatcher{newTwins(c, c.Sidecars[1], 0, "other", setup...), connect(c, c.direct(0, "other"))}
}

// lastUse changes whenever a session of the sidecars is sent a statement of the role, or a Parse.
func (w sessionWatcher) lastUse() string {
	return w.admin.exec(`select max(state_change) from pg_stat_activity
where usename = 'other' and application_name like 'ringside%'`)
}

// alone plays a script with both twins, until the sidecar has answered it with a hit and without a session.
func (w sessionWatcher) alone(s script) {
	w.t.Helper()
	rig.Eventually(w.t, func() error {
		used, hits := w.lastUse(), resultHits(w.sidecar)
		answers := w.play(s)
		if used == "NULL" || w.lastUse() != used || resultHits(w.sidecar) == hits {
			return fmt.Errorf("not from the cache alone: %s\n%s", s, answers)
		}
		return nil
	})
}

// aloneIfUnreported is alone, unless the script changes a parameter that the server reports. Then a hit is enough.
func (w sessionWatcher) aloneIfUnreported(s script) {
	w.t.Helper()
	for name := range w.shard.ParameterStatuses { // search_path is one from version 18 on
		if strings.Contains(string(s), strings.ToLower(name)) {
			rig.Await(w.t, "a hit of "+string(s), func() bool {
				hits := resultHits(w.sidecar)
				w.play(s)
				return resultHits(w.sidecar) > hits
			})
			return
		}
	}
	w.alone(s)
}

// play sends a script in batches, each of which ends with a Query or a Sync.
func (w twins) play(s script) string {
	w.t.Helper()
	var answers strings.Builder
	var batch []pgproto3.FrontendMessage
	for step := range strings.SplitSeq(string(s), "|") {
		batch = append(batch, scriptMessage(step))
		if step[0] == 'Q' || step == "S" {
			answers.WriteString(w.same(batch...))
			batch = nil
		}
	}
	return answers.String()
}

const (
	countByLabel = "select count(*) from labels where label = $1"
	asyncpgReset = "Q SELECT pg_advisory_unlock_all();\nCLOSE ALL;\nUNLISTEN *;\nRESET ALL;"
)

func loneParses(_ *testing.T, c *cluster) {
	w := watchSessions(c)
	for _, s := range []script{
		"P - " + countByLabel + "|DS -|S|B - - red|E - 0|S",                      // lib/pq
		"P pdo " + countByLabel + "|S|B - pdo red|DP -|E - 0|S|Q DEALLOCATE pdo", // PDO
		"P a " + countByLabel + "|DS a|H|B - a red|E - 0|S|CS a|S",               // asyncpg
		"P n " + countByLabel + "|B - n red|DP -|E - 0|S|CS n|S",                 // node-postgres, with a name
		"Q begin|P - " + countByLabel + "|DS -|S|B - - blue|E - 0|S|Q commit",
	} {
		w.alone(s)
	}
	w.play("P - " + countByLabel + "|DS -|S|B - - unseen|E - 0|S|DS -|S")
	w.play("P twice " + countByLabel + "|S|P twice " + countByLabel + "|S|DS twice|S")
	for range 3 { // an error or a notice is not kept
		w.play("P - select nonsense from labels|DS -|S")
		w.play(script("P - select label as " + strings.Repeat("x", 70) + " from labels|DS -|S"))
	}
}

func describedAfterDDL(t *testing.T, c *cluster) {
	w, owner := watchSessions(c), connect(t, c.endpoint())
	const byLibPQ, byPDO = "P - select * from spare|DS -|S|B - -|E - 0|S", "P p select * from spare|S|B - p|DP -|E - 0|S|CS p|S"
	for _, change := range []string{"add a int", "alter a type text", "rename a to b", "drop b"} {
		w.alone(byLibPQ)
		w.alone(byPDO)
		owner.exec("alter table spare " + change)
		w.play(byLibPQ)
		w.play(byPDO)
	}

	// DDL that bypasses the port may leave a description behind. The statement then fails once, and gives no row.
	const sql = "P - select * from spare where n = $1|DS -|S|"
	owner.exec("insert into spare values (1), (2), (3)")
	w.alone(sql + "B - - 1|E - 0|S")
	connect(t, c.direct(0, "app")).exec("alter table spare alter n type int8")
	described := w.endpoint.raw(msgParse("", "select * from spare where n = $1"), msgDescribe('S', ""), msgSync)
	answer := w.endpoint.raw(msgBind("", "", "2"), msgExecute("", 0), msgSync)
	current := w.shard.raw(msgParse("", "select * from spare where n = $1"), msgDescribe('S', ""), msgSync)
	if failed := strings.HasPrefix(answer, "E 0A000"); failed != (described != current) {
		t.Errorf("described as\n%sinstead of\n%sit got\n%s", described, current, answer)
	}
	w.play(sql + "B - - 3|E - 0|S")
}

func poolResets(_ *testing.T, c *cluster) {
	w := watchSessions(c)
	const read = "Q select count(*) from labels|"
	w.alone(read + asyncpgReset)
	const state = `Q select current_setting('work_mem'), nullif(current_setting('app.name', true), ''),
(select count(*) from pg_listening_channels()), (select count(*) from pg_cursors where is_holdable),
(select count(*) from pg_locks where locktype = 'advisory' and objid = 4711 and classid = 0 and pid = pg_backend_pid())`
	for _, left := range []string{
		"set app.name = 'ada'", "set work_mem = '3MB'", "listen news", "declare c cursor with hold for select 1",
		"select pg_advisory_lock_shared(4711)",
	} {
		w.play(script("Q " + left + "|" + asyncpgReset + "|" + state))
		w.alone(read + asyncpgReset)
	}
	w.play("Q begin|Q set local work_mem = '2MB'|" + asyncpgReset + "|Q show work_mem|Q rollback")
}

func rowLimits(t *testing.T, c *cluster) {
	w, owner := watchSessions(c), connect(t, c.endpoint())
	first := func(column string) script {
		return script("Q begin|P - select label as " + column + " from labels order by 1|B - -|DP -|E - 1|S|")
	}
	w.alone(first("a") + "Q commit")
	w.alone("Q begin|P - select label from labels order by 1|B - -|E - 7|S|E - 7|S|Q commit")

	// served leaves the endpoint's client in a transaction, with a first row from the cache.
	served := func(column string) {
		rig.Await(t, "a first row from the cache", func() bool {
			hits := resultHits(w.sidecar)
			w.play("Q rollback|" + first(column)[:len(first(column))-1])
			return resultHits(w.sidecar) > hits
		})
	}
	served("b")
	w.play("E - 1|S|DP -|E - 0|S|E - 0|S|Q commit")

	served("c")
	owner.exec("insert into labels values (null, 'amber')")
	rig.Must(t, differ("the rest, after a change of the first row", w.endpoint.raw(msgExecute("", 0), msgSync),
		"E 40001\nZ \"E\"\n"))
	w.play("Q rollback|" + first("c") + "E - 0|S|Q commit")
	w.play(first("c") + "E - 0|S|Q commit")
	owner.exec("delete from labels where label = 'amber'")
}

const countLabels = "Q select count(*) from labels"

func localSettings(t *testing.T, c *cluster) {
	w := watchSessions(c)
	const pairs = "select set_config(el->>0, el->>1, true) from json_array_elements($1::json) el"
	for _, set := range []script{
		"Q set local role guest",
		"Q set local search_path = elsewhere, public",
		"Q set local statement_timeout = 90000",
		"Q set local app.user_id = 7",
		"Q select set_config('work_mem', '2048', true) as memory, pg_catalog.set_config('app.name', 'Zoë', true)",
		"P - select set_config($1, $2, true), set_config($3, $4, true)|B - - role guest jwt.claims.id 7|DP -|E - 0|S",
		"P - select set_config('role', $1::text, true)|DS -|S|B - - guest|E - 0|S",
		"P - select set_config('role', $1, true)|B - - guest|E - 1|S|E - 1|S",
		"P - select set_config('role', $1, true)|B - - guest|E - 2|S",
		"P s " + pairs + `|B - s [["role","guest"],["jwt.claims.id","7"]]|DP -|E - 0|S|CS s|S`,
	} {
		w.aloneIfUnreported("Q begin|" + set + "|" + countLabels + "|Q commit")
		// A miss and a write have the settings too.
		w.play("Q begin|" + set + `|Q select current_user, current_setting('work_mem'), current_schema,
nullif(current_setting('app.user_id', true), ''), nullif(current_setting('jwt.claims.id', true), '')
|Q delete from labels where false|Q rollback`)
	}

	const zoned = "Q select timestamptz '2024-02-29 10:00+01', count(*) from labels"
	for _, zone := range []script{"Asia/Tokyo", "America/Lima"} {
		w.aloneIfUnreported("Q begin|Q set local timezone = '" + zone + "'|" + zoned + "|Q commit")
	}

	for _, refused := range []script{
		"Q set local role postgres", "Q set local work_mem = 'much'", "Q set local app.list = 1, 2",
		"Q select set_config('role', 'nobody', true)", "Q select set_config('no_such', 'x', true)",
		"P - select set_config('app.a', $2, true)|S", "P - select set_config('app.a', $1, true)|B - -|E - 0|S",
		"P - " + pairs + `|B - - [["app.a","\u0000"]]|E - 0|S`,
	} {
		if answers := w.play("Q begin|" + refused + "|" + countLabels + "|Q commit"); !strings.Contains(answers, "E 25P02") {
			t.Errorf("%s:\n%s", refused, answers)
		}
	}

	const asGuest = "Q begin|Q set local role guest|" + countLabels + "|Q commit"
	owner := connect(t, c.endpoint())
	for _, right := range []string{"select on labels %s guest", "guest %s other"} {
		w.alone(asGuest)
		owner.exec("revoke " + fmt.Sprintf(right, "from"))
		if answers := w.play(asGuest); !strings.Contains(answers, "E 42501") {
			t.Errorf("after REVOKE:\n%s", answers)
		}
		owner.exec("grant " + fmt.Sprintf(right, "to"))
	}
}

// The sidecar must not take a setting for given that the server does not have, or it would store one's rows as
// another's.
func undoneLocals(_ *testing.T, c *cluster) {
	w := watchSessions(c)
	const set = "select set_config('search_path', 'elsewhere', true)"
	for i, undone := range []script{
		"Q savepoint a|Q " + set + "|Q rollback to a",
		"Q " + set + "|Q commit and chain",
		"Q " + set + "|Q set local search_path to default",
		"P - " + set + "|B - -|S",
		"Q " + set + " where false",
		"Q " + set + " limit 0",
	} {
		read := script(fmt.Sprintf("|Q select count(*) as n%d from labels|Q commit", i))
		w.play("Q begin|" + undone + read)
		w.aloneIfUnreported("Q begin|Q " + set + read)
		w.play("Q begin|" + undone + read)
	}
}

func ownSettings(t *testing.T, c *cluster) {
	const prepare, run = "P a " + countByLabel + "|S", "B - a blue|E - 0|S"
	users := 0
	rig.Await(t, "a hit at a user's first read", func() bool {
		users++
		w := watchSessions(c, fmt.Sprintf("set app.user_id = %d", users))
		w.play(prepare)
		hits := resultHits(w.sidecar)
		w.play(run)
		return resultHits(w.sidecar) > hits
	})

	// An extension's setting may shape the answer, so each value has its own results.
	for _, value := range []string{"all", "shadowed_variables", "too_many_rows"} {
		w := watchSessions(c, "set plpgsql.extra_warnings = '"+value+"'")
		hits := resultHits(w.sidecar)
		w.play(prepare + "|" + run)
		if resultHits(w.sidecar) != hits {
			t.Errorf("the first read under %s was a hit", value)
		}
		w.alone(run)
	}
}
