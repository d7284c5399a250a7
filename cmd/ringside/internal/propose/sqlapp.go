package propose

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"net/url"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/cachepolicy"
	"ringside/internal/deployment"
	"ringside/shard/cdc"
	"ringside/shard/origin"
	"ringside/sidecar/config"
)

const (
	defaultSQLPort = 6432
	// ownSessions is what one sidecar may open beside the budget: see docs/operate/deploy.md#shard-connections.
	ownSessions = 11
	// cacheAllCommand enrols the tables of a running cluster.
	cacheAllCommand = "ringside table cache --all --follow --wait"
)

// sqlApp is the part of a draft that `init --sql` adds, for an application that sends all its SQL through the sidecar.
type sqlApp struct {
	listen, role, database string
	password               string // as it stands in the text
	madePassword           bool   // the role has none, so the text has one for the clients

	cacheable int      // tables
	passed    []string // the other tables, each with the reason
	unowned   bool     // one of those belongs to another role
}

// parseSQL takes the role and the database from the DSN. listen may be empty.
func (d *draft) parseSQL(listen string) error {
	login, err := pgconn.ParseConfig(d.database.dsn)
	if err != nil { // the driver's error may show the password
		return inputErrorf("--postgres names a file or has a setting that the driver cannot use")
	}
	taken := []int{int(login.Port), portOf(d.Listen), portOf(d.Admin), portOf(d.Gossip)}
	for _, s := range d.servers {
		taken = append(taken, portOf(s.Addr))
	}
	app := &sqlApp{
		listen: cmp.Or(listen, freeLoopback(defaultSQLPort, taken)),
		role:   login.User, database: cmp.Or(login.Database, login.User),
	}
	switch {
	case login.Password == "":
		app.password, app.madePassword = withDefault(postgresPasswordVariable, rand.Text()), true
	case login.Password == d.getenv("PGPASSWORD"):
		app.password = reference("PGPASSWORD")
	default:
		app.password = reference(postgresPasswordVariable)
		d.refer(variable{postgresPasswordVariable, login.Password, "the password of the role " + login.User})
	}
	d.database.app = app
	return nil
}

// withDefault returns a scalar that stands for an environment variable, or for letters and digits if that is not set.
func withDefault(name, value string) string { return `"${` + name + ":-" + value + `}"` }

// app returns nil without --sql.
func (d *draft) app() *sqlApp {
	if d.database == nil {
		return nil
	}
	return d.database.app
}

// sqlBudget returns a shard's max_connections, given how many sessions the role may have. It leaves a tenth of them to
// migrations, backups and psql.
func sqlBudget(allowed int) int {
	return min(max(allowed-ownSessions-allowed/10, allowed/4, 2), config.MaxConnections)
}

// surveySQL finds the tables that can be cached, and whether direct writes of them can be followed.
func (d *draft) surveySQL(ctx context.Context, conn *pgx.Conn, dsn string) error {
	db := d.database
	relations, err := origin.ReadRelations(ctx, conn, nil)
	if err != nil {
		return err
	}
	db.app.sortTables(relations.All)
	if db.app.cacheable == 0 && db.app.unowned {
		d.warnf("no result can be cached, because the role %s owns no table that could be: give --postgres the "+
			"tables' owner, or give the role that owner's rights", db.app.role)
	}
	outlook, err := cdc.Foresee(ctx, conn, dsn, nil)
	if err == nil && outlook.Hindrance != "" {
		db.unfollowed = cmp.Or(db.walCure(), outlook.Advice, outlook.Hindrance)
		d.warnf("no table is cached yet, because changes that other programs make cannot be followed: %s. Then run `%s`",
			db.unfollowed, d.command("table", "cache", "--all", "--follow", "--wait"))
	}
	return err
}

func (a *sqlApp) sortTables(relations []origin.RelationFacts) {
	for _, f := range relations {
		name := f.Name()
		if f.Visible {
			name = f.Table
		}
		switch reason, cure := f.Uncacheable(); {
		case f.Own, f.Temporary, f.Extension != "", f.Root != "", f.Kind == "v":
		case reason != "":
			a.passed = append(a.passed, fmt.Sprintf("%s: %s: %s.", name, reason, cure))
			a.unowned = a.unowned || f.Grant != ""
		default:
			a.cacheable++
		}
	}
}

// cachesFromStart reports whether the file has the tables cached.
func (db *database) cachesFromStart() bool { return db.unfollowed == "" && db.cluster == nil }

// cachedFromStart returns how many of the present tables the file enrols.
func (db *database) cachedFromStart() int {
	if !db.cachesFromStart() {
		return 0
	}
	return db.app.cacheable
}

func (db *database) renderSQL(p *page) {
	a := db.app
	p.section("The application sends its SQL here, in place of PostgreSQL (docs/guides/sql.md).")
	p.linef("postgres:\n  listen: %s\n  database: %s\n  users:", quote(a.listen), word(a.database))
	if a.madePassword {
		p.comment("    ", "PostgreSQL asks this role for no password, but the SQL port does. This one is random.")
	}
	p.linef("    - { name: %s, password: %s }", word(a.role), a.password)
	p.linef("  query_wait: 60s  # for a free connection, so that a burst is slow rather than refused")
	p.linef("  lock_wait: 3s    # for a commit on several shards that is in doubt; deadlocks end without it")
	if db.unfollowed == "" {
		p.comment("  ", "Direct writes are followed, so a result may be kept for this long. It gets a shorter life while "+
			"its cache server has little memory to spare. With `invalidation: off`, this is how stale it can be.")
		p.linef("  result_ttl: %gh", cachepolicy.FollowedResultTTL.Hours())
	} else {
		p.comment("  ", "Once direct writes are followed, results may be kept for longer:")
		p.linef("  # result_ttl: %gh", cachepolicy.FollowedResultTTL.Hours())
	}
	if db.cachesFromStart() {
		p.comment("  ", "SELECTs are answered from the cache (docs/guides/caching.md). Each table gets a trigger, also those "+
			"made later. This counts at the first start; then use `ringside table cache` and `table uncache`.")
		p.linef("  cache_new_tables: true")
	} else {
		p.comment("  ", "`"+cacheAllCommand+"` has SELECTs answered from the cache (docs/guides/caching.md).")
	}
	if len(a.passed) > 0 {
		p.section("These tables cannot be cached:")
	}
	for _, text := range a.passed {
		p.comment("", "* "+text)
	}
}

// sqlSteps are those that follow the start.
func (d *draft) sqlSteps() (steps []Step) {
	db, a := d.database, d.database.app
	if !db.cachesFromStart() {
		why := "caches the results of SELECTs"
		if db.unfollowed != "" {
			why += ", after the cure in the warning"
		}
		steps = append(steps, Step{d.command("table", "cache", "--all", "--follow", "--wait"), why})
	}
	target := url.URL{Scheme: "postgres", User: url.User(a.role), Host: a.listen, Path: "/" + a.database}
	if path, ok := strings.CutPrefix(a.listen, "unix:"); ok {
		target.Host, target.RawQuery = "", "host="+filepath.Dir(path)+"&port="+strings.TrimPrefix(filepath.Ext(path), ".")
	}
	password := "the role's password"
	if a.madePassword {
		password = "the password under postgres.users in the file"
	}
	steps = append(steps, Step{Why: fmt.Sprintf("Point the application at %s, with %s.", &target, password)})
	if db.cluster != nil {
		return steps
	}
	first := "on the first server"
	if db.server.MaxPrepared == 0 {
		first += "; restart that, or run this before an earlier restart"
	}
	return append(steps,
		Step{Why: "For a second shard (docs/guides/sharding.md), list it as s2 under shards once the sidecar runs, " +
			"with its password."},
		Step{deployment.ScriptCommand(d.fileName(), db.host, db.port, "--for", firstShard), first},
		Step{d.command("doctor", "--script", "--for", "s2") + " | psql -h HOST -U postgres", "on the new server; restart that"},
		Step{d.command("table", "apply"), "shards the tables as doctor proposes"},
		Step{d.command("shard", "add", "s2", "--copy-schema", "--move", "--wait"), ""})
}
