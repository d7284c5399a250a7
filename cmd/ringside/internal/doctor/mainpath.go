package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/deployment"
	"ringside/internal/display"
	"ringside/internal/each"
	"ringside/internal/enrolment"
	"ringside/internal/pgcatalog"
	"ringside/internal/pgpool"
	"ringside/shard"
	"ringside/sidecar/config"
)

// This file keeps promise P12: it does what every client of the SQL port needs, and judges the outcome.

// tryMainPath logs in as each user that has a role, the way the SQL port does. If results are cached, it also runs the
// queries that they need. conn is a session of the sidecars' own role.
func (db *database) tryMainPath(ctx context.Context, d *deployment.Deployment, conn *pgx.Conn, f *facts) {
	if db.Withheld.From(pgcatalog.Serving) != nil { // judgeFunctions names the cause
		return
	}
	isHome, profile := db.name == f.topology.Home(), ""
	if isHome && db.cachesResults() {
		profile = "begin read only; " + pgcatalog.StampedProfileSQL
	}
	for i, u := range f.cfg.Postgres.Users {
		if !db.Users[i].MayLogIn || db.noSession {
			continue
		}
		login := f.login(u)
		db.sqlUsers[i].trial = pgpool.TryClient(ctx, db.directDSN, db.server, d.ShardConnectTimeout(), login, profile)
	}
	if db.cachesResults() {
		hasSecret := isHome && db.holds != "" && f.identity().Format >= enrolment.KeyedFormat
		db.resultsErr = read(ctx, conn, func() error { return tryResultQueries(ctx, conn, hasSecret) })
	}
}

// login is that of a user of the SQL port on the shards.
func (f *facts) login(u config.PostgresUser) pgpool.Login {
	return pgpool.Login{
		User: u.Name, Password: string(cmp.Or(u.ServerPassword, u.Password)),
		IdleInTransactionTimeout: f.cfg.Postgres.IdleTransaction,
	}
}

// compareDefaults tries whether the sessions of a shard can get the defaults that their roles have on the home shard.
func (db *database) compareDefaults(ctx context.Context, d *deployment.Deployment, f *facts) {
	home := &f.databases[0]
	if !db.shard || db == home {
		return
	}
	var users []pgpool.Login
	if f.cfg.Postgres != nil {
		users = each.Map(f.cfg.Postgres.Users, f.login)
	}
	// Other findings tell of a login that fails.
	db.unlikeHome, _ = pgpool.CompareDefaults(ctx, home.directDSN, db.directDSN, users, d.ShardConnectTimeout(), false)
}

// tryResultQueries reads the catalogs as a sidecar does for cached results, in a form that needs no schema ringside.
func tryResultQueries(ctx context.Context, conn *pgx.Conn, hasSecret bool) error {
	queries := []string{
		"set local search_path = pg_catalog, pg_temp",
		pgcatalog.StampSQL, pgcatalog.PlainResultsSQL, pgcatalog.ConfiguredSettingsSQL,
	}
	if hasSecret {
		queries = append(queries, pgcatalog.SecretSQL)
	}
	for _, sql := range queries {
		if _, err := conn.Exec(ctx, sql); err != nil {
			return err
		}
	}
	return nil
}

// judgeLogin reports why the user at an index cannot log in, and returns whether the cause is certain.
func (f *facts) judgeLogin(all *findings, db *database, i int) bool {
	name, err := db.Users[i].Name, db.sqlUsers[i].trial.Login
	switch state := pgcatalog.SQLState(err); {
	case err == nil:
		return false
	case state == codePassword:
		key := "password"
		if f.cfg.Postgres.Users[i].ServerPassword != "" {
			key = "server_password"
		}
		what := "the shard refuses the " + key + " that postgres.users has for a user"
		found := all.add(Fault, "sql_users", db.name, what, name)
		found.file("postgres.users", key+`: "env:APP_PASSWORD"`).
			remark("with the password of the user's role in that variable")
		if len(f.topology.Shards) > 1 {
			found.sql(superuser, `\password `+quote(name)).
				remark("in psql instead, if other shards accept that password: the role needs the same one on all")
		}
	case state == codeAuthorization:
		all.add(Fault, "sql_users", db.name, "pg_hba.conf does not admit users of the SQL port", name).
			sql(superuser, "table pg_hba_file_rules;").remark("and add a line that fits")
	case catalogGrant(err) != "":
		all.add(Fault, "sql_users", db.name, "a user of the SQL port cannot log in", name+": "+shard.Cause(err)).
			sql(superuser, catalogGrant(err))
	case state == codePrivilege:
		all.add(Fault, "sql_users", db.name, "users of the SQL port may not connect to the database", name).
			grant(fmt.Sprintf("grant connect on database %s to %s;", db.Database, name))
	case errors.Is(err, pgpool.ErrPooler):
		if !pgpool.NeedsDirectDSN(db.streamErr) { // else judgeFollowing has the same cure
			all.add(Fault, "sql_sessions", db.name, "no SQL client can log in, since the "+db.at.key+
				" leads to a proxy that shares sessions or drops their settings").
				file(db.entry, db.at.line("direct_dsn", "HOST:PORT")).
				remark("naming the server itself, with the password")
		}
	case errors.Is(err, pgpool.ErrOtherServer):
		all.add(Fault, "sql_sessions", db.name,
			"no SQL client can log in, since the direct_dsn leads to another database than the dsn").
			file(db.entry, db.at.line("direct_dsn", "HOST:PORT")).
			remark("naming the shard's database, with the password")
	case pgcatalog.LoginRecurs(err):
		all.add(Fault, "sql_users", db.name, "a user of the SQL port cannot log in", name+": "+shard.Cause(err)).
			sql(superuser, "table pg_db_role_setting;",
				"select evtname from pg_event_trigger where evtevent = 'login';").
			remark("and correct the setting or the trigger that the error names")
	default:
		level := Fault
		if db.admitsSomeUser() {
			level = Warning
		}
		all.add(level, "sql_users", db.name, "a user of the SQL port could not log in", name+": "+shard.Cause(err)).
			sql(superuser, "select rolname, rolconnlimit from pg_roles where rolconnlimit >= 0;").
			remark("and raise a limit that is reached; else run doctor again")
		return false
	}
	return true
}

// deniedCatalog matches the server's message for a system catalog that a role may not read.
var deniedCatalog = regexp.MustCompile(`^permission denied for (?:table|view) (pg_[a-z_]+)$`)

// catalogGrant returns the statement that gives back the right to read a system catalog, if err is for the lack of that
// right. Otherwise it returns "".
func catalogGrant(err error) string {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return ""
	}
	match := deniedCatalog.FindStringSubmatch(pg.Message)
	if match == nil {
		return ""
	}
	return "grant select on pg_catalog." + match[1] + " to public;"
}

func (db *database) admitsSomeUser() bool {
	for i, u := range db.sqlUsers {
		if db.Users[i].MayLogIn && u.trial.Login == nil {
			return true
		}
	}
	return false
}

// judgeResultQueries reports each query of cached results that has failed.
func (f *facts) judgeResultQueries(all *findings, db *database) {
	report := func(err error, what string, users ...string) {
		level, when := Warning, "when the server is less busy"
		if pgcatalog.Recurs(err) {
			level, when = Fault, "after you "+pgcatalog.CureOf(err)
		}
		all.add(level, "sql_results", db.name, what+": "+shard.Cause(err), users...).
			shell("", display.Command("doctor", "-c", f.file)).remark(when)
	}
	if db.resultsErr != nil {
		report(db.resultsErr, "no result can be cached, since the system catalogs cannot be read")
		return
	}
	for i, u := range db.sqlUsers {
		if err := u.trial.Statement; err != nil {
			report(err, "no result can be cached for users whose settings and roles cannot be read", db.Users[i].Name)
		}
	}
}

// judgeVersion warns of a server that is newer than all that this build was tested with.
func (db *database) judgeVersion(all *findings) {
	if pgcatalog.Untested(db.Version) {
		what := fmt.Sprintf("this build of ringside is not tested with PostgreSQL after %d", pgcatalog.NewestTested)
		all.add(Warning, "version", db.name, what, db.Release).
			shell("", "ringside version").remark("and look for a newer build, or test your application first")
	}
}
