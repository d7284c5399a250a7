package sql

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/rig"
	"ringside/sidecar/admin"
)

func pageAs[T any](c *cluster, path string) (value T) {
	c.Helper()
	rig.Must(c, json.Unmarshal([]byte(c.First().Page(path)), &value))
	return value
}

// awaitStatements waits until the cluster's table says of each text "calls rows errors routes remark", apart from
// why it is not cached. It returns the table by text.
func awaitStatements(c *cluster, want map[string]string) map[string]admin.Statement {
	c.Helper()
	byText := map[string]admin.Statement{}
	rig.Eventually(c, func() error {
		for _, s := range pageAs[admin.Statements](c, "/statements?n=100").Statements {
			byText[s.Text] = s
		}
		var faults []string
		for text, figures := range want {
			s := byText[text]
			s.NotCached = ""
			got := fmt.Sprintf("%d %d %d %s %s", s.Calls, s.Rows, s.Errors, s.Route(), s.Remark())
			if strings.TrimSpace(got) != figures {
				faults = append(faults, fmt.Sprintf("%s: %q, want %q", text, got, figures))
			}
		}
		return differ("the statements", strings.Join(faults, "\n"), "")
	})
	return byText
}

func containsAll(what, text string, parts ...string) error {
	if !rig.ContainsAll(text, parts...) {
		return fmt.Errorf("%s lacks one of %q:\n%s", what, parts, text)
	}
	return nil
}

func TestEveryStatementIsVisible(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		sidecars: 2, shards: 2, config: "log: { slow_requests: masked }\nverify_rate: 0",
		endpoint: []string{"cached_tables: [orders]"},
		// Each shard notes the text of the statement that reads or writes one of its rows.
		schema: `create table tags (id bigint primary key, query text default current_query());
			create table made (id bigserial primary key, query text default current_query())`,
		sharded: map[string]string{"tags": "id", "made": "id"},
	})
	c.AwaitMembers()
	one, two := c.keysOn(0, 7000, 1)[0], c.keysOn(1, 7000, 1)[0]
	connect(t, c.endpoint()).exec("insert into users (id, name) values ($1, 'secret'), ($2, 'secret')", one, two)

	t.Run("routes", func(t *testing.T) {
		c := c.handle(t)
		app, far := connect(t, c.endpoint()), connect(t, dsn(c.Sidecars[1].Postgres, "app", "app"))
		app.exec(fmt.Sprintf("select name from users where id = %d /* secret */", one))
		far.exec("select name\n from users where id = $1", two)
		app.exec("select id from users where name = 'secret'")
		app.exec("select name, avg(id) from users group by 1")
		app.exec("begin; update users set visits = 1; commit")
		app.wantError("0A000", "update users set id = default where name = 'secret'")
		app.wantError("22P02", "select 'secret'::int")
		app.wantError("42601", "select 'it's secret'")
		app.exec("alter role app password 'secret'")
		app.exec("do $$ begin perform 'secret'; end $$")
		app.exec("set app.token = secret")
		app.wantError("0A000", "update users set name = 'secret' where ctid = '(0,1)'")
		awaitStatements(c, map[string]string{
			"insert into users (id, name) values (?, ...), ...": "1 2 0 two_phase",
			"select name from users where id = ?":               "2 2 0 shard",
			"select id from users where name = ?":               "1 2 0 streamed",
			"select name, avg(id) from users group by ?":        "1 1 0 gathered",
			"begin":                       "1 0 0 control",
			"update users set visits = ?": "1 2 0 streamed",
			"commit":                      "1 0 0 two_phase",
			"update users set id = default where name = ?": "1 0 1 refused refused: the statement may change the shard key id",
			"update users set name = ? where ctid = ?": "1 0 1 refused refused: the system column ctid is not " +
				"supported in a statement that needs several shards",
			"select ?::int":             "1 0 1 shard last error: 22P02",
			"(no valid statement)":      "1 0 1 shard last error: 42601",
			"alter role app password ?": "1 0 0 ddl",
			"do ?":                      "1 0 0 shard",
			"set app.token = ?":         "1 0 0 control",
		})
		printed := c.First().MustRun("statements", "--by", "errors")
		rig.Must(t, containsAll("statements", printed, "through 2 sidecars", "4 failed", "-- refused: ", "select ?::int"))
		rig.Must(t, containsAll("top", c.First().MustRun("top", "--once", "--every", "100ms"), "STATEMENT", "users"))
		everywhere := c.First().MustRun("statements", "--wide", "--limit", "100") + c.First().Page("/statements?n=100") +
			c.First().Page("/metrics") + c.First().Printed()
		if strings.Contains(everywhere, "secret") {
			t.Errorf("a literal or a comment is shown:\n%s", everywhere)
		}
		if n := c.First().Metric("ringside_sql_statement_duration_seconds_count", `route="gathered"`); n != 1 {
			t.Errorf("the histogram has %v gathered statements", n)
		}
	})

	t.Run("pipelines", func(t *testing.T) {
		c := c.handle(t)
		w, sync := dial(t, c.endpoint()), &pgproto3.Sync{}
		w.ask(append(msgsOnce("select 1 a", "select pg_sleep(0.3)", "select 1 / (2 - 2) b", "select 1 skipped"), sync)...)
		w.ask(msgParse("p", "select 1 prepared"), msgParse("q", "select 1 from nowhere"), msgParse("r", "select 1 r"), sync)
		w.ask(msgParse("", "select generate_series(1, 5)"), msgBind("", ""), msgExecute("", 2), msgExecute("", 0), sync)
		w.query("select 1 c union select 2; select 1 / (3 - 3) d; select 1 skipped")
		w.query("create temp table late (n int unique deferrable initially deferred)")
		w.query("insert into late values (1), (1)")
		table := awaitStatements(c, map[string]string{
			"select ? a":                       "1 1 0 shard",
			"select pg_sleep(?)":               "1 1 0 shard",
			"select ? / (? - ?) b":             "1 0 1 shard last error: 22012",
			"select ? from nowhere":            "1 0 1 shard last error: 42P01",
			"select generate_series(?, ...)":   "1 5 0 shard",
			"select ? c union select ?":        "1 2 0 shard",
			"select ? / (? - ?) d":             "1 0 1 shard last error: 22012",
			"insert into late values (?), ...": "1 2 1 shard last error: 23505",
			"select ? skipped":                 "0 0 0",
			"select ? prepared":                "0 0 0",
			"select ? r":                       "0 0 0",
		})
		// A server holds the answers of a pipeline back until its end, so the first statement may get the time.
		if took := table["select ? a"].TimeMS + table["select pg_sleep(?)"].TimeMS; took < 300 {
			t.Errorf("the pipeline has taken %v ms", took)
		}
	})

	t.Run("the cache", func(t *testing.T) {
		c := c.handle(t)
		const shape, random = "select count(*) from orders where tenant = ?", "select random() from orders"
		reader := newResultReader(t, c.First(), "app")
		reader.hit("0", "select count(*) from orders where tenant = $1", "tenant")
		reader.hit("0", "select count(*) from orders where tenant = 'tenant'")
		reader.neverHit(random)
		rig.Eventually(t, func() error {
			table := awaitStatements(c, nil)
			if s := table[shape]; s.Hits != 2 || s.Routes["cache"] != 2 || s.Misses == 0 || s.Rows != s.Calls ||
				s.SavedMS <= 0 || table[random].Calls != 3 || !strings.Contains(table[random].NotCached, "random") {
				return fmt.Errorf("%+v\n%+v", s, table[random])
			}
			return nil
		})
	})

	t.Run("the slow log", func(t *testing.T) {
		c := c.handle(t)
		const shape = "select pg_sleep(?) from users where id = ? and name = ?"
		connect(t, c.endpoint()).exec("select pg_sleep(0.05) from users where id = $1 and name = 'secret'", two)
		rig.Eventually(t, func() error {
			return containsAll("SLOWLOG", c.First().Try("SLOWLOG", "GET", "-1"), "SQL", shape, fmt.Sprint(two))
		})
		app := connect(t, c.endpoint())
		rig.Eventually(t, func() error { // the log leaves out lines beyond ten a second
			app.exec("select pg_sleep(0.05) from users where id = $1 and name = 'secret'", two)
			lines := strings.Split(c.First().Printed(), "\n")
			i := slices.IndexFunc(lines, func(line string) bool { return strings.Contains(line, shape) })
			return containsAll("the log", lines[max(i, 0)], "slow statement", "route=shard", "rows=1", "shard_key=#")
		})
	})

	t.Run("load", func(t *testing.T) {
		c := c.handle(t)
		app := connect(t, c.endpoint())
		rig.Eventually(t, func() error { // the rates are of the last seconds
			app.exec(strings.Repeat(fmt.Sprintf("select from users where id = %d;", two), 50))
			hot, shards := pageAs[admin.HotKeys](c, "/hotkeys").ShardKeys, pageAs[admin.BalancerStatus](c, "/balancer").Shards
			figures := pageAs[admin.Figures](c, "/figures").Cluster
			if len(hot) == 0 || hot[0].ShardKey != fmt.Sprint(two) || hot[0].Shard != "s2" ||
				len(shards) != 2 || shards[1].Load <= shards[0].Load || figures.Requests == 0 || figures.P50MS <= 0 ||
				figures.Clients == 0 {
				return fmt.Errorf("hot shard keys %+v, load %+v, figures %+v", hot, shards, figures)
			}
			return nil
		})
	})

	t.Run("comments reach every shard", func(t *testing.T) {
		c := c.handle(t)
		app := connect(t, c.endpoint())
		wantTwice := func(comment, rows string) {
			t.Helper()
			if strings.Count(rows, comment) != 2 {
				t.Errorf("two shards should have had %s once each:\n%s", comment, rows)
			}
		}
		app.exec(fmt.Sprintf("/* split */ insert into tags (id) values (%d), (%d) -- line", one, two))
		wantTwice("/* split */", app.exec("select query from tags"))
		wantTwice("-- line", app.exec("select query from tags"))
		app.exec("insert into made default values /* ids */; insert into made default values /* ids */")
		wantTwice("/* ids */", app.exec("select query from made"))
		app.exec("update tags set query = default /* written */")
		wantTwice("/* written */", app.exec("select query from tags"))
		for i := range 30 {
			comment := fmt.Sprintf("/*traceparent='00-%d-01'*/", i)
			app.exec("update tags set query = default where id > 0 " + comment)
			wantTwice(comment, app.exec("select query from tags"))
		}
		app.exec("begin; select from tags")
		for _, shard := range []string{"s1", "s2"} {
			app.want("t", "/* ringside: shard="+shard+" */ select count(*) <= 1 from pg_prepared_statements "+
				"where statement like '%traceparent%'")
		}
		app.exec("commit")
		app.exec("delete from tags")
		w := dial(t, c.endpoint())
		w.send(msgQuery("copy tags (id) from stdin /* copied */"), msgCopyData(fmt.Sprintf("%d\n%d\n", one, two)),
			&pgproto3.CopyDone{})
		w.until("Ready")
		wantTwice("/* copied */", app.exec("select query from tags"))
		awaitStatements(c, map[string]string{"copy tags (id) from stdin": "1 2 0 two_phase"})
	})
}
