package sql

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/rig"
)

// mainPathPlan caches the table notes, at default settings.
func mainPathPlan(tap rig.Tap) plan {
	return plan{defaultLimits: true, endpoint: []string{"cached_tables: [notes]"}, config: "verify_rate: 0", tap: tap}
}

// rewriting returns a copier that changes each chunk.
func rewriting(change func(chunk []byte) []byte) rig.Copier {
	return func(dst io.Writer, src io.Reader) error {
		for chunk := make([]byte, 256<<10); ; {
			n, err := src.Read(chunk)
			if err != nil {
				return nil
			}
			if _, err := dst.Write(change(chunk[:n])); err != nil {
				return err
			}
		}
	}
}

// routingProxy imitates a proxy that gives each connection a server session of its own and a made-up process id, and
// passes on only some start-up parameters. Connections to Redis pass unchanged.
func routingProxy(passes func(parameter string) bool) rig.Tap {
	return func() (toServer, toClient rig.Copier) {
		var loggingIn atomic.Bool
		toServer = rewriting(func(chunk []byte) []byte {
			var startup pgproto3.StartupMessage
			whole := len(chunk) > 8 && int(binary.BigEndian.Uint32(chunk)) == len(chunk)
			if !whole || startup.Decode(chunk[4:]) != nil {
				return chunk
			}
			loggingIn.Store(true)
			maps.DeleteFunc(startup.Parameters, func(name, _ string) bool { return !passes(name) })
			return encodeAll(&startup)
		})
		toClient = rewriting(func(chunk []byte) []byte {
			const keyData = "K\x00\x00\x00\x0c"
			if at := bytes.Index(chunk, []byte(keyData)); at >= 0 && loggingIn.Swap(false) {
				chunk[at+len(keyData)] ^= 0x40
			}
			return chunk
		})
		return toServer, toClient
	}
}

// passesNeon lists the start-up parameters that Neon's proxy passes on.
func passesNeon(parameter string) bool {
	return slices.Contains([]string{"user", "database", "options", "application_name", "replication"}, parameter)
}

// awaitVerdict waits until `ringside status` exits with a code and prints some texts.
func awaitVerdict(t *testing.T, s *rig.Sidecar, code int, texts ...string) {
	t.Helper()
	rig.Eventually(t, func() error {
		if got := s.Run("status"); got.Code != code || !rig.ContainsAll(got.Stdout, texts...) {
			return fmt.Errorf("want exit %d and %q of %v", code, texts, got)
		}
		return nil
	})
}

// PostgreSQL 19 has no setting escape_string_warning. The relay gives that name to one that no version has.
func TestResultsAreCachedOnAServerThatLacksASetting(t *testing.T) {
	t.Parallel()
	var renamed atomic.Bool
	c := startServers(t, mainPathPlan(func() (toServer, toClient rig.Copier) {
		return rewriting(func(chunk []byte) []byte {
			changed := bytes.ReplaceAll(chunk, []byte("escape_string_warning"), []byte("escape_string_removed"))
			if !bytes.Equal(changed, chunk) {
				renamed.Store(true)
			}
			return changed
		}), nil
	}), 1)
	s := c.Add().MustStart()
	wantFreshResults(t, s, s)
	if !renamed.Load() {
		t.Error("no statement has named the setting")
	}
}

func TestClientsAreServedBehindAProxyThatPassesOnlySomeParameters(t *testing.T) {
	t.Parallel()
	for name, passes := range map[string]func(string) bool{
		"those of Neon":   passesNeon,
		"all but options": func(parameter string) bool { return parameter != "options" },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := mainPathPlan(routingProxy(passes))
			p.config += "\ninvalidation: off" // so that only the port's own sessions can keep results fresh
			c := startServers(t, p, 1)
			s := c.Add().MustStart()
			wantFreshResults(t, s, s)

			writer := connect(t, dsn(s.Postgres, "batch", "app"))
			writer.exec("discard all")
			writer.want("on|5", "select current_setting('ringside.endpoint'), (select reset_val from pg_settings "+
				"where name = 'tcp_keepalives_interval')")
			writer.exec("delete from notes")
			newResultReader(t, s, "app").hit("0", "select count(*) from notes")
			wantDiagnosis(t, s, 0)
			awaitVerdict(t, s, 0, "all is well")
		})
	}
}

// Guards P12.
func TestStatusAndDoctorNameWhatKeepsAllClientsOutOrAllResultsUncached(t *testing.T) {
	t.Parallel()
	var dropsOptions atomic.Bool
	c := startServers(t, mainPathPlan(routingProxy(func(parameter string) bool {
		return passesNeon(parameter) && (parameter != "options" || !dropsOptions.Load())
	})), 1)
	const read = "select count(*) from notes"
	logIn := func(dsn string) error {
		conn, err := pgconn.Connect(t.Context(), dsn)
		if err == nil {
			return conn.Close(t.Context())
		}
		return err
	}

	// No client has tried yet.
	dropsOptions.Store(true)
	s := c.Add().MustStart()
	awaitVerdict(t, s, 1, "no SQL client can log in to shard s1", "direct_dsn")
	wantDiagnosis(t, s, 1, "sql_sessions", "direct_dsn")

	// A sidecar without the SQL port hears of it from one whose clients fail.
	port := c.Plan.SQL
	c.Plan.SQL = nil
	bystander := c.Add().MustStart()
	c.Plan.SQL = port
	if logIn(c.endpoint()) == nil {
		t.Fatal("a client has logged in")
	}
	awaitVerdict(t, bystander, 1, "no SQL client can log in to shard s1")
	dropsOptions.Store(false)
	awaitVerdict(t, bystander, 0, "all is well")

	// The mistakes of clients are their own.
	app := newResultReader(t, s, "app")
	app.hit("0", read)
	for _, mistaken := range []string{strings.Replace(c.endpoint(), password, "wrong", 1), c.endpoint() + "&work_mem=much"} {
		if logIn(mistaken) == nil {
			t.Errorf("%s has logged in", mistaken)
		}
	}
	app.wantError("22023", "begin; set local timezone = 'nowhere'; "+read)
	app.exec("rollback")
	s.Run("status").Succeeds("all is well")

	c.admin(0, "revoke select on pg_auth_members from public")
	const denied = "permission denied for table pg_auth_members"
	rig.Await(t, "EXPLAIN (ROUTE) has the error", func() bool {
		return strings.Contains(app.exec("explain (route) "+read), denied)
	})
	awaitVerdict(t, s, 1, "no result is cached", denied, "grant")
	awaitVerdict(t, bystander, 1, "no result is cached", denied)
	wantDiagnosis(t, s, 1, "no result can be cached", denied)

	c.admin(0, "grant select on pg_auth_members to batch")
	awaitVerdict(t, s, 0, "no result is cached for the SQL user app", denied)

	c.admin(0, `grant select on pg_auth_members to public; alter function pg_is_other_temp_schema rename to gone;
		alter table notes add tag text`)
	const missing = "pg_is_other_temp_schema(oid) does not exist"
	awaitVerdict(t, s, 1, "no result is cached", missing)
	wantDiagnosis(t, s, 1, missing)

	c.admin(0, "alter function pg_catalog.gone rename to pg_is_other_temp_schema; revoke select on pg_proc from public")
	const cure = "grant select on pg_catalog.pg_proc to public;"
	wantDiagnosis(t, s, 1, "cannot log in", cure)
	c.admin(0, cure)
	awaitVerdict(t, s, 0, "all is well")
	app.hit("0", read)
}

// Guards P12. The settings of an extension whose library is missing are unknown, so no result can be cached.
func TestStatusAndDoctorNameAMissingLibrary(t *testing.T) {
	t.Parallel()
	c := start(t, resultsPlan(1, 2))
	s := c.First()
	app := newResultReader(t, s, "app")
	const (
		read    = "select count(*) from users"
		library = "$libdir/gone"
		install = "create extension pg_trgm; update pg_proc set probin = '" + library + "' where probin ~ 'pg_trgm'"
	)
	rows := app.exec(read)
	for shard, verdict := range []struct {
		code int
		what string
	}{
		{1, "no result is cached"},
		{0, "no result of a sharded or reference table is cached"},
	} {
		app.hit(rows, read)
		c.admin(shard, install)
		awaitVerdict(t, s, verdict.code, verdict.what, library)
		wantDiagnosis(t, s, 1, "no result can be cached", library)
		app.awaitRoute("not cached", read)
		app.want(rows, read)
		c.admin(shard, "drop extension pg_trgm")
		awaitVerdict(t, s, 0, "all is well")
	}
	app.hit(rows, read)
}

// Guards P12 where one shard refuses the logins that another accepts.
func TestStatusAndDoctorNameWhatKeepsClientsOutOfOneShard(t *testing.T) {
	t.Parallel()
	c := start(t, plan{shards: 2, defaultLimits: true})
	s := c.First()
	alterUsers := func(change string) {
		for _, user := range []string{"app", "other", "batch"} {
			c.admin(1, "alter role "+user+" "+change)
		}
	}

	for library, cause := range map[string]string{
		"absent":    "could not access file",
		"/dev/null": "could not load library",
	} {
		alterUsers("set session_preload_libraries = '" + library + "'")
		awaitVerdict(t, s, 1, "no SQL client can log in to shard s2", cause)
		wantDiagnosis(t, s, 1, cause, "pg_db_role_setting")
		alterUsers("reset all")
		awaitVerdict(t, s, 0, "all is well")
	}

	const hba = "host all app,other,batch 127.0.0.1/32 scram-sha-256\nhost all all 127.0.0.1/32 trust\n"
	rig.Must(t, os.WriteFile(c.admin(1, "show hba_file"), []byte(hba), 0o600))
	alterUsers("password 'another'")
	c.admin(1, "select pg_reload_conf()")
	awaitVerdict(t, s, 1, "no SQL client can log in to shard s2", "password")
	wantDiagnosis(t, s, 1, `\\password \"app\"`)
}
