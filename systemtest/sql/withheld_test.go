package sql

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/rig"
)

// These tests imitate managed servers. The sidecars have their default limits, and a role that is no superuser.

var walFunctions = []string{
	"pg_current_wal_lsn", "pg_current_wal_insert_lsn", "pg_current_wal_flush_lsn", "pg_last_wal_replay_lsn",
	"pg_walfile_name", "pg_wal_lsn_diff",
}

// managedServers returns a cluster without sidecars, whose table notes is to be cached.
func managedServers(t *testing.T, shards int, walLevel string) *cluster {
	c := startServers(t, plan{
		shards: shards, defaultLimits: true, settings: map[string]string{"wal_level": walLevel},
		schema:   "create table tickets (id bigserial primary key, what text)",
		endpoint: []string{"cached_tables: [notes]"},
	}, 2)
	for i := range c.shards {
		c.admin(i, `grant app to ringside; grant set on parameter session_replication_role to ringside;
			alter role ringside nosuperuser replication`)
	}
	return c
}

// withhold makes calls of some functions fail with an SQLSTATE on every shard.
func (c *cluster) withhold(code string, functions ...string) {
	// PL/pgSQL refuses an argument that has the name of a result, as the slot's does.
	change := `format('create or replace function pg_catalog.%s(%s) returns %s language plpgsql strict as %L', p.proname,
		regexp_replace(pg_get_function_arguments(p.oid), '^slot_name ', ''), pg_get_function_result(p.oid),
		format('begin raise sqlstate %L using message = %L; end', '` + code + `', p.proname || ' is not offered'))`
	switch code {
	case "42501":
		change = `format('revoke execute on function %s from public', p.oid::regprocedure)`
	case "42883":
		change = `format('alter function %s rename to gone_%s', p.oid::regprocedure, p.proname)`
	default: // the server runs its own code for a built-in OID, whatever pg_proc says
		change = `format('alter function %s rename to gone_%s;', p.oid::regprocedure, p.proname) || ` + change
	}
	for i := range c.shards {
		c.admin(i, fmt.Sprintf(`do $$ begin
			execute (select string_agg(%s, ';') from pg_proc p where p.proname = any ('{%s}'));
		end $$`, change, strings.Join(functions, ",")))
	}
}

func (c *cluster) awaitStatusWith(texts ...string) {
	c.Helper()
	rig.Eventually(c, func() error {
		if page, _ := c.First().TryPage("/status"); !rig.ContainsAll(page, texts...) {
			return fmt.Errorf("/status lacks one of %q: %s", texts, page)
		}
		return nil
	})
}

func wantDiagnosis(t *testing.T, s *rig.Sidecar, exit int, texts ...string) {
	t.Helper()
	rig.Must(t, os.WriteFile(s.ConfigFile, []byte(s.Config()), 0o600))
	got := rig.Command{}.Run(t, s.Binary, "doctor", "--json", "--config", s.ConfigFile)
	if got.Code != exit || !rig.ContainsAll(got.Stdout, texts...) {
		t.Errorf("want exit %d and %q of %v", exit, texts, got)
	}
}

// wantFreshResults writes through one sidecar what another has cached.
func wantFreshResults(t *testing.T, writer, reader *rig.Sidecar) {
	t.Helper()
	r := newResultReader(t, reader, "app")
	r.hit("0", "select count(*) from notes")
	connect(t, dsn(writer.Postgres, "app", "app")).exec("insert into notes values (1, 'a')")
	r.hit("1", "select count(*) from notes")
}

// Guards P3 on a server that refuses all its WAL functions while logical replication is off.
func TestResultsAreCachedWithoutAnyWALFunction(t *testing.T) {
	t.Parallel()
	c := managedServers(t, 1, "replica")
	c.Plan.Config = "invalidation: off"
	c.withhold("55000", append([]string{"pg_logical_emit_message"}, walFunctions...)...)
	first := c.Add()
	wantDiagnosis(t, first, 0, "withholds", "pg_last_wal_replay_lsn", "pg_logical_emit_message")
	wantFreshResults(t, first.MustStart(), c.Add().MustStart())
	connect(t, c.direct(0, "app")).exec("delete from notes")
}

func TestWithheldPositionsCostNeitherIDsNorMovesNorInvalidation(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	for _, code := range []string{"42501", "55000", "0A000", "42883"} {
		t.Run(code, func(t *testing.T) {
			t.Parallel()
			c := managedServers(t, 2, "logical")
			c.withhold(code, walFunctions...)
			c.withhold(code, "pg_control_system", "pg_database_size", "pg_blocking_pids", "pg_cancel_backend",
				"inet_server_addr", "pg_conf_load_time", "pg_replication_slot_advance", "pg_drop_replication_slot")
			first := c.Add().MustStart()
			wantFreshResults(t, c.Add().MustStart(), first)
			app := connect(t, c.endpoint())
			connect(t, c.direct(0, "app")).exec("delete from notes")
			app.await("0", "select count(*) from notes")
			rig.Await(t, "the WAL is followed", func() bool { return first.Metric("ringside_cdc_degraded") == 0 })

			first.MustRun("table", "shard", "--wait", "--by", "id", "users", "tickets")
			first.MustRun("table", "shard", "--wait", "--by", "tenant", "orders")
			app.exec("insert into tickets (what) values ('a')" + strings.Repeat(", ('a')", 19))
			first.MustRun("move", "start", "--vnodes", "0-8191", "--to", "s2", "--wait")
			app.want("20", "select count(distinct id) from tickets")
			c.awaitStatusWith("shard_withholds", "a failover that loses commits is not reported")

			// As after a crash. Polls must tell of that, since direct writers draw ids unchecked.
			c.admin(0, "delete from ringside.sequence_check")
			connect(t, c.direct(0, "ringside")).await("t", "select ringside.sequences_raised()")
		})
	}
}

// Guards P9: ringside adds no trigger that would fail the application's writes, and no slot that it cannot confirm.
func TestNothingIsInstalledThatNeedsAWithheldMessage(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := managedServers(t, 2, "logical")
	const function = "pg_logical_emit_message"
	c.withhold("42501", function)
	first := c.Add()
	wantDiagnosis(t, first, 1, "results cannot be cached", "grant execute on function "+function)
	first.MustStart()
	app, direct := newResultReader(t, first, "app"), connect(t, c.direct(0, "app"))
	direct.exec("insert into notes values (1, 'a')")
	app.neverHit("select count(*) from notes")
	app.exec("delete from notes")
	first.Run("table", "cache", "tickets").Fails(function)
	first.Run("table", "shard", "tickets", "--by", "id").Fails(function)
	first.Run("move", "start", "--vnodes", "0-8191", "--to", "s2").Fails(function)
	c.awaitStatusWith("shard_withholds", "invalidation_degraded", "the WAL reader needs")
	direct.want("0", "select count(*) from pg_replication_slots")
	// What a released sidecar runs.
	connect(t, c.direct(0, "ringside")).wantError("42501", "select ringside.report_changes('notes', '0123456789abcdef')")

	for i := range c.shards {
		c.admin(i, "do $$ begin execute (select string_agg(format('grant execute on function %s to public', "+
			"oid::regprocedure), ';') from pg_proc where proname = '"+function+"'); end $$")
	}
	first.MustRun("table", "cache", "notes", "--wait")
	wantFreshResults(t, c.Add().MustStart(), first)
}

func TestWithheldViewsOfReplicationCostNoStatement(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := managedServers(t, 1, "logical")
	c.withhold("42501", "pg_get_replication_slots", "pg_stat_get_wal_senders", "pg_stat_get_wal_receiver",
		"pg_terminate_backend", "pg_current_snapshot")
	first := c.Add()
	wantDiagnosis(t, first, 0, "pg_get_replication_slots", "pg_stat_get_wal_senders", "pg_terminate_backend")
	first.MustStart()
	connect(t, c.endpoint()).exec("insert into notes values (1, 'a')")
	first.Want("a", "GET", "note:1")
	connect(t, c.direct(0, "app")).exec("update notes set body = 'b'")
	first.AwaitReply("b", "GET", "note:1") // long before its ttl
	c.awaitStatusWith("shard_withholds", "direct writes are not seen")
}

func TestASidecarIsNotReadyUntilItsSchemaCanBeInstalled(t *testing.T) {
	t.Parallel()
	c := managedServers(t, 1, "logical")
	const function = "pg_relation_filepath"
	c.withhold("42501", function)
	s := c.Add()
	wantDiagnosis(t, s, 1, "cannot be set up", "grant execute on function "+function)
	rig.Must(t, s.Launch())
	rig.Await(t, "the start has ended", func() bool { return strings.Contains(s.Printed(), "ready") })
	if page, err := s.TryPage("/readyz"); err == nil || !strings.Contains(page, function) {
		t.Errorf("/readyz says %q", page)
	}
	c.awaitStatusWith("the set-up of shard s1 fails", function)
	if reply := s.Try("GET", "note:1"); !strings.Contains(reply, function) {
		t.Errorf("a Redis client gets %s", reply)
	}
	ctx, cancel := context.WithTimeout(t.Context(), rig.Limit)
	defer cancel()
	conn, err := pgconn.Connect(ctx, c.endpoint())
	if err == nil {
		defer conn.Close(ctx)
		err = conn.Exec(ctx, "select count(*) from notes").Close()
	}
	if err == nil || !strings.Contains(err.Error(), function) {
		t.Errorf("a SQL client gets %v", err)
	}

	c.admin(0, "grant execute on function "+function+" to public")
	rig.Must(t, s.AwaitReady(t.Context()))
	connect(t, c.endpoint()).want("0", "select count(*) from notes")
}

func TestAPublishedSecretShowsInTheLogInStatusAndInDoctor(t *testing.T) {
	t.Parallel()
	server := rig.Redis(t, "--requirepass", "change-me")
	caches := []rig.Cache{{Addr: server.Addr(), Keys: []string{"password: change-me"}}}
	s := rig.Start(t, rig.Plan{Caches: caches}, 1).First()
	const warning = "caches[0].password: its secret is published"
	for where, text := range map[string]string{"the log": s.Printed(), "status": s.Run("status").Stdout} {
		if !strings.Contains(text, warning) || strings.Contains(text, "change-me") {
			t.Errorf("%s lacks the warning, or shows the secret:\n%s", where, text)
		}
	}
	wantDiagnosis(t, s, 0, warning)
}
