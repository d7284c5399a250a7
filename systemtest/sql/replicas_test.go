package sql

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/rig"
	"ringside/sidecar/admin"
)

// replicaPlan keeps the WAL that a standby needs after a restart.
func replicaPlan(sidecars, shards int) plan {
	p := resultsPlan(sidecars, shards)
	p.replicas = true
	p.settings = map[string]string{"wal_keep_size": "256MB", "wal_retrieve_retry_interval": "100ms"}
	return p
}

var searches atomic.Int64

// slowAndNew returns a true condition that makes its statement worth a replica, and keeps it from hitting.
func slowAndNew() string {
	return fmt.Sprintf("(select count(*) from generate_series(1, 5000)) > -%d", searches.Add(1))
}

func replicaReads(s *rig.Sidecar, outcome string) float64 {
	return s.Metric("ringside_sql_replica_reads_total", `outcome="`+outcome+`"`)
}

// untilOutcome repeats a step until a statement of it has had that outcome.
func untilOutcome(t testing.TB, s *rig.Sidecar, outcome string, step func()) {
	t.Helper()
	before := replicaReads(s, outcome)
	rig.Eventually(t, func() error {
		step()
		if replicaReads(s, outcome) == before {
			return fmt.Errorf("no statement was counted as %s:\n%s", outcome, s.Run("statements").Stdout)
		}
		return nil
	})
}

// search runs a statement that never hits. sql ends where a further condition fits.
func (r resultReader) search(rows, sql string) {
	r.t.Helper()
	r.want(rows, sql+" "+slowAndNew())
}

// onReplica repeats search until a replica has answered. Every answer must have these rows.
func (r resultReader) onReplica(rows, sql string) {
	r.t.Helper()
	untilOutcome(r.t, r.sidecar, "served", func() { r.search(rows, sql) })
}

// leftToPrimary repeats search until `statements` gives this reason for the primary. No replica may answer meanwhile.
func (r resultReader) leftToPrimary(reason, rows, sql string) {
	r.t.Helper()
	served := replicaReads(r.sidecar, "served")
	rig.Eventually(r.t, func() error {
		r.search(rows, sql)
		if page := r.sidecar.Page("/statements?n=100"); !strings.Contains(page, reason) {
			return fmt.Errorf("no statement is left to the primary for %q: %s", reason, page)
		}
		return nil
	})
	if replicaReads(r.sidecar, "served") != served {
		r.t.Errorf("a replica has answered: %s", sql)
	}
}

// onStandby runs statements on a shard's standby, as a superuser.
func (c *cluster) onStandby(shard int, sql string) string {
	c.Helper()
	address, err := url.Parse(c.shards[shard].Replica.AdminDSN())
	rig.Must(c, err)
	address.Path = "/app"
	session := connect(c, address.String())
	defer session.close()
	return session.exec(sql)
}

// pauseReplay returns when the home shard's standby has stopped replaying, until the end of the test.
func (c *cluster) pauseReplay() {
	c.Helper()
	c.onStandby(0, "select pg_wal_replay_pause()")
	c.Cleanup(func() { c.onStandby(0, "select pg_wal_replay_resume()") })
	rig.Await(c, "the replay pauses", func() bool {
		return c.onStandby(0, "select pg_get_wal_replay_pause_state()") == "paused"
	})
}

const firstNote = "select body from notes where id = 1 and"

// Guards P3 and the invariants of package replicas: a replica's answer is the primary's, and none of its faults shows.
func TestMissesRunOnReplicas(t *testing.T) {
	t.Parallel()
	c := install(t, replicaPlan(2, 2)) // the parts count its outcomes, so they run one after another
	for _, part := range []struct {
		name string
		run  func(*testing.T, *cluster)
	}{
		{"answers", replicaAnswers}, {"settings", replicaSettings}, {"shards", replicasOfShards},
		{"stored", replicaResultIsStored}, {"what stays on the primary", replicaRefusals},
		{"unflushed writes", replicaAfterUnflushedWrites}, {"lag", replicaLags}, {"rights", replicaRights},
		{"direct DDL", replicaAfterDirectDDL}, {"another configuration", replicaOfOtherConfiguration},
		{"an extension's settings", replicaOfOtherExtensionSettings}, {"timeout", replicaHasThePrimarysTimeout},
		{"promotion", replicaIsPromoted},
	} {
		t.Run(part.name, func(t *testing.T) {
			h := c.handle(t)
			connect(t, h.endpoint()).exec(`delete from notes; insert into notes values (1, 'one'), (2, 'two')`)
			part.run(t, h)
		})
	}
}

func replicaAnswers(t *testing.T, c *cluster) {
	w := newTwins(c, c.Sidecars[1], 0, "app")
	served := func(messages func() []pgproto3.FrontendMessage) {
		t.Helper()
		untilOutcome(t, w.sidecar, "served", func() { w.same(messages()...) })
	}
	for _, sql := range []string{
		"select m, doc, list, f, at, span, raw, net, cash, words, during from assorted where ",
		"select from notes where ",
		"select body from notes where body = 'none' and ",
		"select repeat(body, 100000) from notes where id = 1 and ",
	} {
		served(func() []pgproto3.FrontendMessage { return []pgproto3.FrontendMessage{msgQuery(sql + slowAndNew())} })
		served(func() []pgproto3.FrontendMessage { return msgsBound(sql+slowAndNew(), nil, &pgproto3.Bind{}) })
		served(func() []pgproto3.FrontendMessage { return msgsBinary(sql + slowAndNew()) })
	}

	w.same(msgParse("search", "select id from notes where (select count(*) from generate_series(1, 5000)) > -$1::int "+
		"order by 1"), msgSync)
	bind := func() *pgproto3.Bind { return msgBind("", "search", fmt.Sprint(searches.Add(1))) }
	served(func() []pgproto3.FrontendMessage {
		return []pgproto3.FrontendMessage{bind(), msgExecute("", 0), msgSync}
	})

	t.Log("a row limit, after which only a transaction can fetch more")
	served(func() []pgproto3.FrontendMessage {
		return []pgproto3.FrontendMessage{bind(), msgExecute("", 1), msgSync}
	})
	w.same(msgQuery("begin"))
	untilOutcome(t, w.sidecar, "ineligible", func() { w.same(bind(), msgExecute("", 1), msgSync) })
	w.same(msgExecute("", 0), msgSync)
	w.same(msgQuery("commit"))

	t.Log("errors, notices and large answers are the primary's")
	for reason, sql := range map[string]string{
		"SQLSTATE 22012": "select 1 / (id - 2) from notes where ",
		"has a notice":   "select to_tsquery('english', 'the') from notes where ",
		"exceeds 1 MiB":  "select repeat(body, 400000) from notes where id > 0 and ",
	} {
		rig.Await(t, "`statements` says: "+reason, func() bool {
			w.same(msgQuery(sql + slowAndNew()))
			return strings.Contains(w.sidecar.Page("/statements?n=100"), reason)
		})
	}
	w.same(msgBind("", "search", "no number"), msgExecute("", 0), msgSync)
	served(func() []pgproto3.FrontendMessage {
		return []pgproto3.FrontendMessage{bind(), msgExecute("", 0), msgSync}
	})
}

func replicaSettings(t *testing.T, c *cluster) {
	const moment = "select at::text, raw::text from assorted where"
	tokyo, plain := newResultReader(t, c.First(), "app"), newResultReader(t, c.First(), "app")
	plain.exec("set timezone = 'UTC'")
	tokyo.exec("set timezone = 'Asia/Tokyo'")
	tokyo.onReplica(`2024-02-29 18:00:00+09|\x00ff`, moment)
	plain.onReplica(`2024-02-29 09:00:00+00|\x00ff`, moment)

	tokyo.exec("begin")
	tokyo.exec("set local bytea_output = escape")
	tokyo.onReplica(`2024-02-29 18:00:00+09|\000\377`, moment)
	tokyo.exec("commit")
	tokyo.onReplica(`2024-02-29 18:00:00+09|\x00ff`, moment)

	t.Log("a prepared statement keeps the literals of its Parse")
	w := newTwins(c, c.First(), 0, "app", "set timezone = 'UTC'")
	w.same(msgParse("at nine", "select id from assorted where at = '2024-02-29 09:00' "+
		"and (select count(*) from generate_series(1, 5000)) > -$1::int"), msgSync)
	w.same(msgQuery("set timezone = 'Asia/Tokyo'"))
	untilOutcome(t, w.sidecar, "ineligible", func() {
		w.same(msgBind("", "at nine", fmt.Sprint(searches.Add(1))), msgExecute("", 0), msgSync)
	})
}

func replicasOfShards(t *testing.T, c *cluster) {
	c.admin(1, "create role on_one_shard; grant on_one_shard to app") // each server has its own OIDs and row versions
	r := newResultReader(t, c.First(), "app")
	for shard := range c.shards {
		id := c.keysOn(shard, 1, 1)[0]
		r.exec("insert into users (id, name) values ($1, 'here')", id)
		r.onReplica("here", fmt.Sprintf("select name from users where id = %d and", id))
	}
	r.leftToPrimary("it needs several shards", "2", "select count(*) from users where")
	untilOutcome(t, r.sidecar, "ineligible", func() { // only the primary can say which table a name means now
		r.exec("begin")
		r.exec("set local search_path = elsewhere, public")
		r.search("one", firstNote)
		r.exec("rollback")
	})

	for _, shard := range c.shards {
		replica := `replica="` + shard.Name + `/replica1"`
		if r.sidecar.Metric("ringside_shard_replica_loads_total", replica, `outcome="served"`) == 0 {
			t.Errorf("no statement is counted for %s", replica)
		}
	}
	r.sidecar.Run("statements").Succeeds("replica")

	t.Log("a standby that has replayed a cut-over of the key, as its check imitates")
	read := fmt.Sprintf("select name from users where id = %d and ", c.keysOn(1, 1, 1)[0])
	c.admin(1, `create function refuse_all(vnodes int[], keys bytea[]) returns void language plpgsql stable as
$$ begin if pg_is_in_recovery() then raise exception 'moved' using errcode = 'RS002'; end if; end $$;
alter function ringside.serves_keys rename to serves_keys_kept;
alter function refuse_all rename to serves_keys; alter function public.serves_keys set schema ringside`)
	r.leftToPrimary("SQLSTATE RS002", "here", read)
	c.admin(1, "drop function ringside.serves_keys; alter function ringside.serves_keys_kept rename to serves_keys")
}

func replicaResultIsStored(t *testing.T, c *cluster) {
	r := newResultReader(t, c.First(), "app")
	rig.Await(t, "a replica's answer is a hit", func() bool {
		sql := firstNote + " " + slowAndNew()
		served, hits := replicaReads(r.sidecar, "served"), resultHits(r.sidecar)
		r.want("one", sql)
		r.want("one", sql)
		return replicaReads(r.sidecar, "served") == served+1 && resultHits(r.sidecar) == hits+1
	})
}

func replicaRefusals(t *testing.T, c *cluster) {
	r := newResultReader(t, c.First(), "app")
	r.onReplica("one", firstNote)
	served := replicaReads(r.sidecar, "served")
	for _, begin := range []string{
		"begin; update notes set body = 'one' where id = 1", "begin isolation level repeatable read",
		"begin; select from notes for share",
	} {
		r.exec(begin)
		r.search("one", firstNote)
		r.exec("rollback")
	}
	r.search("one", "select body from notes where id = 1 and now() is not null and")
	r.search("0", "select count(*) from unlisted where")
	if replicaReads(r.sidecar, "served") != served {
		t.Errorf("a replica has run a statement that is not cacheable:\n%s", r.sidecar.Run("statements").Stdout)
	}
}

// A primary sends no WAL that it has not flushed, and here its WAL writer is in no hurry.
func replicaAfterUnflushedWrites(t *testing.T, c *cluster) {
	c.admin(0, "alter system set wal_writer_delay = '10s'")
	c.admin(0, "select pg_reload_conf()")
	writer, r := connect(t, c.endpoint()), newResultReader(t, c.Sidecars[1], "app")
	direct := connect(t, c.direct(0, "app"))
	direct.exec("set synchronous_commit = off")
	writer.exec("set synchronous_commit = off")
	for _, by := range []*client{writer, direct} {
		for range 10 {
			untilOutcome(t, r.sidecar, "served", func() {
				body := fmt.Sprint(searches.Add(1))
				by.exec("update notes set body = $1 where id = 1", body)
				r.search(body, firstNote)
			})
		}
	}
	c.admin(0, "alter system reset wal_writer_delay")
	c.admin(0, "select pg_reload_conf()")
}

func replicaLags(t *testing.T, c *cluster) {
	r := newResultReader(t, c.Sidecars[1], "app")
	r.onReplica("one", firstNote)
	c.pauseReplay()
	connect(t, c.endpoint()).exec("update notes set body = 'new' where id = 1")
	before := replicaReads(r.sidecar, "behind")
	r.leftToPrimary("lags behind the primary", "new", firstNote)
	for range 100 {
		r.search("new", firstNote)
	}
	rig.Await(t, "`nodes` names the lag", func() bool {
		r.search("new", firstNote)
		return strings.Contains(r.sidecar.MustRun("nodes"), "lags behind the primary")
	})
	if waits := replicaReads(r.sidecar, "behind") - before; waits > 1 {
		t.Errorf("%v statements have waited for the replica, although the first has found that it lags", waits)
	}
	c.onStandby(0, "select pg_wal_replay_resume()")
	r.onReplica("new", firstNote)
}

func replicaRights(t *testing.T, c *cluster) {
	owner, other := connect(t, c.endpoint()), newResultReader(t, c.Sidecars[1], "other")
	assumed := newResultReader(t, c.Sidecars[1], "app")
	assumed.exec("set role other")
	for _, lags := range []bool{false, true} {
		owner.exec("grant select on notes to other")
		other.onReplica("one", firstNote)
		assumed.onReplica("one", firstNote)
		if lags {
			c.pauseReplay()
		}
		owner.exec("revoke select on notes from other")
		for range 5 {
			other.wantError("42501", firstNote+" "+slowAndNew())
			assumed.wantError("42501", firstNote+" "+slowAndNew())
		}
	}
}

// The function would give another answer on a standby, and the sidecar has judged the view without it.
func replicaAfterDirectDDL(t *testing.T, c *cluster) {
	r := newResultReader(t, c.First(), "app")
	r.exec("create view recovering as select false as it from notes where id = 1")
	r.onReplica("f", "select it from recovering where")
	c.admin(0, "create or replace view recovering as select pg_is_in_recovery() as it from notes where id = 1")
	for range 20 {
		r.search("f", "select it from recovering where")
	}
}

func replicaOfOtherConfiguration(t *testing.T, c *cluster) {
	const raw = "select raw::text from assorted where"
	r := newResultReader(t, c.First(), "app")
	r.onReplica(`\x00ff`, raw)
	c.onStandby(0, "alter system set bytea_output = escape")
	c.onStandby(0, "select pg_reload_conf()")
	rig.Await(t, "the standby has the setting", func() bool { return c.onStandby(0, "show bytea_output") == "escape" })
	r.onReplica(`\x00ff`, raw)
	c.onStandby(0, "alter system reset bytea_output")
	c.onStandby(0, "select pg_reload_conf()")
}

// thresholdFunction makes a function that reads the setting of a library an immutable one of its extension. It stands
// for an index whose answers depend on a setting, as pgvector's do.
const thresholdFunction = `create extension pg_trgm;
create function threshold() returns real language c immutable as '$libdir/pg_trgm', 'show_limit';
alter extension pg_trgm add function threshold`

// configureThreshold changes the setting behind thresholdFunction in a server's configuration. run is its superuser.
func configureThreshold(t *testing.T, run func(sql string) string, value string) {
	t.Helper()
	for _, sql := range []string{
		"copy (select $$pg_trgm.similarity_threshold = " + value + "$$) to program 'cat >> postgresql.conf'",
		"select pg_reload_conf()",
	} {
		run(sql)
	}
	rig.Await(t, "the server has the setting", func() bool { return run("select threshold()") == value })
}

func replicaOfOtherExtensionSettings(t *testing.T, c *cluster) {
	const read = "select threshold() from notes where id = 1 and"
	onPrimary := func(sql string) string { return c.admin(0, sql) }
	onStandby := func(sql string) string { return c.onStandby(0, sql) }
	onPrimary(thresholdFunction)
	r, user := newResultReader(t, c.Sidecars[1], "app"), newResultReader(t, c.Sidecars[1], "app")
	user.exec("set pg_trgm.similarity_threshold = 0.75")
	r.onReplica("0.3", read)
	user.onReplica("0.75", read)

	configureThreshold(t, onStandby, "0.5")
	r.onReplica("0.3", read)

	t.Log("the primary's own change invalidates its results")
	const cached = "select threshold() from notes where id = 1"
	r.hit("0.3", cached)
	configureThreshold(t, onPrimary, "0.5")
	rig.Await(t, "the result has the new value", func() bool { return r.exec(cached) == "0.5" })
	r.onReplica("0.5", read)

	t.Log("a name that is computed")
	onPrimary(`create function setting(name text) returns text language sql immutable as 'select current_setting(name)';
alter extension pg_trgm add function setting`)
	untilOutcome(t, r.sidecar, "ineligible", func() { r.search("0.5", read) })
	onPrimary("drop extension pg_trgm")
}

// Without the primary's statement_timeout, the standby would run the statement for hours.
func replicaHasThePrimarysTimeout(t *testing.T, c *cluster) {
	const endless = "select count(*) from notes, generate_series(1, 100000) a, generate_series(1, 1000000) b where "
	c.admin(0, "alter system set statement_timeout = '300ms'")
	c.admin(0, "select pg_reload_conf()")
	t.Cleanup(func() {
		c.admin(0, "alter system reset statement_timeout")
		c.admin(0, "select pg_reload_conf()")
	})
	r := newResultReader(t, c.Sidecars[1], "app")
	rig.Await(t, "the sidecar knows of the reload", func() bool { return r.exec("show statement_timeout") == "300ms" })
	untilOutcome(t, r.sidecar, "failed", func() { r.wantError("57014", endless+slowAndNew()) })
}

func replicaIsPromoted(t *testing.T, c *cluster) {
	r := newResultReader(t, c.Sidecars[1], "app")
	r.onReplica("one", firstNote)
	c.onStandby(0, "select pg_promote()")
	c.onStandby(0, "update notes set body = 'foreign'")
	r.leftToPrimary("is no standby", "one", firstNote)
	c.awaitStatusLine("s1/replica1 is not used", true)

	t.Log("a sidecar that has to connect again")
	c.onStandby(0, "select pg_terminate_backend(pid) from pg_stat_activity where usename = 'ringside'")
	c.awaitStatusLine("not in hot standby mode", true)
	first := newResultReader(t, c.First(), "app")
	rig.Await(t, "a new statement has the same reason", func() bool {
		first.search("one", "select body as later from notes where id = 1 and")
		return slices.ContainsFunc(pageAs[admin.Statements](c, "/statements?n=100").Statements, func(s admin.Statement) bool {
			return strings.Contains(s.Text, "as later") && strings.HasPrefix(s.NotOnReplica, "s1/replica1: is no standby")
		})
	})
}

// Guards P10: a standby does not show its prepared branches, so the primary waits for them before it gives its position.
func TestAStandbyShowsNoHalfOfACommit(t *testing.T) {
	t.Parallel()
	c := install(t, replicaPlan(1, 2))
	r, id := newResultReader(t, c.First(), "app"), c.keysOn(1, 1, 1)[0]
	read := fmt.Sprintf("select name from users where id = %d and", id)
	r.exec(fmt.Sprintf("insert into users values (%d, 'old')", id))
	r.onReplica("old", read)

	branch := connect(t, c.direct(1, "ringside"))
	branch.exec(fmt.Sprintf("begin; update users set name = 'new' where id = %d; prepare transaction 'ringside:by hand'", id))
	answer := make(chan string, 1)
	go func() { answer <- fmt.Sprint(r.try(read + " " + slowAndNew())) }()
	halfCommit{cluster: c}.awaitReader(func() bool { return len(answer) > 0 })
	branch.exec("commit prepared 'ringside:by hand'")
	rig.Must(t, differ(read, <-answer, "new<nil>"))
	r.onReplica("new", read)
}

// Guards P11: whatever becomes of a replica, the primary answers, and the replica serves again when it is back.
func TestAReplicaFailsUnseen(t *testing.T) {
	t.Parallel()
	c := install(t, replicaPlan(1, 1))
	standby, r := c.shards[0].Replica, newResultReader(t, c.First(), "app")
	r.exec("insert into notes values (1, 'one'); grant select on notes to other")
	r.onReplica("one", firstNote)

	// inLongStatement runs one on the standby, and calls disturb meanwhile. The client must get its rows.
	inLongStatement := func(disturb func()) {
		t.Helper()
		const running = "select count(*) > 0 from pg_stat_activity " +
			"where state = 'active' and query like '%long%' and pid <> pg_backend_pid()"
		stop := rig.Background(t, 0, func() {
			r.search("one", "select body as long from notes where (select count(*) from generate_series(1, 2e6)) > 0 and")
		})
		rig.Await(t, "the statement runs on the standby", func() bool { return c.onStandby(0, running) == "t" })
		disturb()
		stop()
	}

	t.Log("frozen")
	inLongStatement(func() { rig.Must(t, standby.Pause()) })
	for range 20 {
		r.search("one", firstNote)
	}
	rig.Must(t, standby.Resume())
	r.onReplica("one", firstNote)

	t.Log("a conflict with its replay")
	c.onStandby(0, "alter system set max_standby_streaming_delay = 0")
	c.onStandby(0, "select pg_reload_conf()")
	inLongStatement(func() { c.admin(0, "begin; lock notes; commit") })
	r.onReplica("one", firstNote)

	t.Log("killed")
	inLongStatement(func() { rig.Must(t, standby.Kill()) })
	r.leftToPrimary("refused", "one", firstNote)
	rig.Must(t, standby.Restart(t.Context()))
	r.onReplica("one", firstNote)

	t.Log("a login that it refuses")
	c.onStandby(0, `copy (values ('host all other all reject'), ('host all all all trust')) to program 'cat > pg_hba.conf'`)
	c.onStandby(0, "select pg_reload_conf()")
	newResultReader(t, c.First(), "other").leftToPrimary("refuses the sidecar's login", "one", firstNote)
	r.onReplica("one", firstNote)
}
