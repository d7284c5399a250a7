package propose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/deployment"
	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/internal/pgcatalog/fetch"
	"ringside/shard"
	"ringside/shard/cdc"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

const (
	// firstShard is the name of the only shard of a new cluster.
	firstShard = "s1"
	// codePassword is the SQLSTATE of a wrong password, and of none.
	codePassword = "28P01"
	// maxTables is how many tables are examined. A sidecar compares each pair of its patterns, and checks each table at
	// its start.
	maxTables = 200
	// statementTimeout bounds each statement, and its wait for a lock.
	statementTimeout = 30 * time.Second
)

// database is the PostgreSQL database of a draft, which becomes the only shard and the catalog.
type database struct {
	dsn    string
	scalar string // stands for dsn in the text, and has no password

	role, host       string // of dsn
	port             uint16
	passwordVariable string // that has the role's password, or is to have it

	app   *sqlApp  // nil: without --sql
	asked []string // the values of --keyspace

	sessions   int                   // the shard's max_connections; 0 before the survey
	cluster    *topology.Topology    // of the catalog that it holds; nil: none
	copy       *deployment.CopyError // nil unless it is a copy of that cluster's database
	server     pgcatalog.Server
	unfollowed string // why changes of other programs cannot be followed, and the cure; empty: they can
	tables     []table
	unexamined int // how many more tables it has
}

// shardName returns the name under which the file lists the database: the one that its cluster has for it, if any.
func (db *database) shardName() string {
	if db.copy != nil && db.copy.CatalogShard() != "" {
		return db.copy.CatalogShard()
	}
	if db.cluster != nil {
		for _, sh := range db.cluster.Shards {
			if sh.DSN == config.DSN(db.dsn).Bare() {
				return sh.Name
			}
		}
	}
	return firstShard
}

// parseDatabase reads the value of --postgres.
func (d *draft) parseDatabase(flag string) error {
	text, name, err := d.fromEnvironment("--postgres", flag)
	if err != nil {
		return err
	}
	parsed, err := config.ParseDSN(text)
	if err != nil {
		return inputErrorf("--postgres %w", err)
	}
	dsn := string(parsed)
	hasPassword := func(dsn string) bool { return config.DSN(dsn).HasPassword() || config.Redact(dsn) != dsn }
	d.database = &database{dsn: dsn, passwordVariable: postgresPasswordVariable}
	if login, err := pgconn.ParseConfig(dsn); err == nil { // connecting reports the error, without the password
		d.database.role, d.database.host, d.database.port = login.User, login.Host, login.Port
		if login.Password != "" && login.Password == d.getenv("PGPASSWORD") {
			d.database.passwordVariable = "PGPASSWORD"
		}
	}
	switch before, password, after := splitPassword(dsn); {
	case name != "":
		d.database.scalar = reference(name)
	case !hasPassword(dsn):
		d.database.scalar = quote(dsn)
	case password != "" && !hasPassword(before+after):
		d.database.scalar = strconv.Quote(escape(before) + ":${" + postgresPasswordVariable + "}" + escape(after))
		d.refer(variable{postgresPasswordVariable, password, "the password of --postgres, without % escapes"})
	default:
		d.database.scalar = reference(dsnVariable)
		d.refer(variable{dsnVariable, dsn, "all that you gave to --postgres, with its password"})
	}
	return nil
}

// plainLogin matches a URL in which the password has one reading only.
var plainLogin = regexp.MustCompile(`^(postgres(?:ql)?://[^:/@?]*):([^/@?#]+)(@[^@]*)$`)

// splitPassword cuts ":password" out of a URL, and decodes the password. That is empty for any other form of DSN.
func splitPassword(dsn string) (before, password, after string) {
	m := plainLogin.FindStringSubmatch(dsn)
	if m == nil {
		return "", "", ""
	}
	password, _ = url.PathUnescape(m[2]) // empty after an error
	return m[1], password, m[3]
}

// surveyDatabase fills d.database, and warns of what it has found.
func (d *draft) surveyDatabase(ctx context.Context, dep *deployment.Deployment) error {
	db, dsn := d.database, string(dep.Config.Catalog.DSN)
	conn, err := dep.Connect(ctx, dsn, deployment.Session{
		Name: "ringside init", ReadOnly: true, StatementTimeout: statementTimeout,
	})
	if err != nil {
		return explainConnect(dsn, err)
	}
	defer func() { _ = conn.Close(ctx) }() // it has only read
	if err := d.readSettings(ctx, conn); err != nil {
		return err
	}
	if db.app != nil {
		return d.surveySQL(ctx, conn, dsn)
	}
	if db.tables, db.unexamined, err = listTables(ctx, conn, db.asked); err != nil {
		return err
	}
	nameTables(db.tables)
	noteSharded(db.tables, db.cluster)
	if err := findKeys(ctx, conn, db.tables); err != nil {
		return err
	}
	keyspaces := compileAll(db.tables)
	reviews, err := origin.ReviewTables(ctx, conn, db.shardName(), keyspaces)
	if err != nil {
		return err
	}
	outlook, err := cdc.Foresee(ctx, conn, dsn, keyspaces)
	if err != nil {
		return err
	}
	if outlook.Hindrance != "" { // which is only the first
		outlook.Advice = cmp.Or(db.walCure(), outlook.Advice)
	}
	db.unfollowed = applyVerdicts(db.tables, keyspaces, reviews, outlook)
	use, err := d.scanPrefixes(ctx, dep, prefixesOf(db.tables))
	if err != nil {
		return err
	}
	avoidKeys(db.tables, use)
	d.warnOfTables(use)
	return checkAsked(db.tables)
}

// explainConnect returns one line for a failed connection, where the driver has one for each attempt.
func explainConnect(dsn string, err error) error {
	refusal, _ := errors.AsType[*pgconn.PgError](err)
	network, _ := errors.AsType[*net.OpError](err)
	cure := "correct --postgres"
	switch {
	case errors.Is(err, pgconn.ErrReadOnlyConnection):
		err, cure = errors.New("it is read-only, as a standby is"), "give the DSN of the primary"
	case refusal != nil && refusal.Code == codePassword && !hasLoginPassword(dsn):
		err = errors.New("it wants a password, and none was given")
		cure = "set PGPASSWORD, or write it into --postgres as in postgres://USER:PASSWORD@HOST/DATABASE"
	case refusal != nil:
		err = errors.New(refusal.Message)
	case network != nil:
		err, cure = network.Err, "start it, or "+cure
	default:
		err = errors.New(shard.Cause(err))
	}
	return fmt.Errorf("PostgreSQL at %s cannot be used (%w): %s", config.Redact(dsn), err, cure)
}

// hasLoginPassword reports whether the driver finds a password: in the DSN, in PGPASSWORD or in a password file.
func hasLoginPassword(dsn string) bool {
	c, err := pgconn.ParseConfig(dsn)
	return err == nil && c.Password != ""
}

// readSettings finds out whether the database can be a shard at all, and how many sessions it can spare.
func (d *draft) readSettings(ctx context.Context, conn *pgx.Conn) (err error) {
	db := d.database
	if db.server, err = fetch.Server(ctx, conn, nil); err != nil {
		return err
	}
	s := &db.server
	if err := origin.CheckVersion(firstShard, s.Version); err != nil {
		return err
	}
	limit := s.Connections
	for _, own := range []int{s.RoleLimit, s.DatabaseLimit} {
		if own >= 0 {
			limit = min(limit, own)
		}
	}
	db.sessions = min(max(limit/4, 2), 16) // the application needs its own
	if db.app != nil {
		db.sessions = sqlBudget(min(limit, s.Connections-s.Reserved))
	}
	grant := fmt.Sprintf("grant create on database %s to %s", s.Database, s.Role)
	switch {
	case s.Schema == nil:
	case s.Schema.OwnerIsSuperuser: // a member of a superuser can become one
		grant = "alter schema ringside owner to " + s.Role
	default:
		grant = fmt.Sprintf("grant %s to %s", s.Schema.Owner, s.Role)
	}
	if s.Schema == nil && !s.CreatesSchemas || s.Schema != nil && !(s.Schema.ServesShard && s.Schema.ServesCatalog) {
		d.warnf("the role may not make ringside's tables in the schema ringside, so no row can be served. "+
			"Before the first start, let the database's owner run: %s", grant)
		return nil
	}
	db.cluster, err = deployment.ReadCatalog(ctx, conn)
	return err
}

// listTables returns the first maxTables of the user's tables and all that are asked for, and how many more there are.
// Those that need no schema in their name come first.
func listTables(ctx context.Context, conn *pgx.Conn, asked []string) (tables []table, more int, err error) {
	db, err := fetch.Definitions(ctx, conn, fetch.Parts{})
	if err != nil {
		return nil, 0, err
	}
	askedAs := map[*pgcatalog.Table]string{}
	for _, name := range asked {
		def := db.Find(name)
		if def == nil {
			return nil, 0, refuseKeyspace(name, "the database has no such table",
				"write NAME or SCHEMA.NAME without quotes, as the file has it without this flag")
		}
		if !isUsersTable(def) {
			return nil, 0, refuseKeyspace(name, "it is a view, a partition, or part of an extension or of ringside",
				"name a table of the application")
		}
		askedAs[def] = name
	}
	var qualified []table
	for _, def := range each.Filter(db.Tables, isUsersTable) {
		writes := func(right string) bool { return right != "select" }
		t := table{table: def.Name, asked: askedAs[def], readOnly: slices.ContainsFunc(def.Access.Lacks, writes)}
		if !def.Access.UsesSchema {
			t.unfit = "the role may not use its schema: grant usage on schema " + pgx.Identifier{def.Schema}.Sanitize()
		}
		if db.Visible(def) {
			tables = append(tables, t)
		} else {
			t.table = def.Plain()
			qualified = append(qualified, t)
		}
	}
	tables = append(tables, qualified...)
	first := min(len(tables), maxTables)
	examined := slices.Concat(tables[:first], each.Filter(tables[first:], table.enabled))
	return examined, len(tables) - len(examined), nil
}

func isUsersTable(def *pgcatalog.Table) bool {
	return (def.IsTable() || def.Kind == "f") && !def.Partition && !def.Extension && def.Schema != "ringside"
}

// findKeys gives each table the fields of its best key, or the reason why it has none.
func findKeys(ctx context.Context, conn *pgx.Conn, tables []table) error {
	for i := range tables {
		t := &tables[i]
		if t.unfit == "" {
			t.chooseKey([][]keyspace.Field{{{Name: "id"}}}) // tries the table's name, which the look-up relies on
		}
		if t.unfit != "" {
			continue
		}
		keys, reason, err := origin.TableKeys(ctx, conn, t.table)
		if err != nil {
			return fmt.Errorf("table %s: %w", t.table, err)
		}
		if t.unfit = reason; reason == "" {
			t.chooseKey(keys)
			t.followSharding(keys)
		}
	}
	return nil
}

// warnOfTables repeats what the user must not overlook among the comments.
func (d *draft) warnOfTables(use prefixUse) {
	db := d.database
	if db.unfollowed != "" {
		d.warnf("changes that other programs make cannot be followed, so a cached row may be as old as its ttl (%s): %s. "+
			"Then remove `invalidation: off`, and raise each ttl", shortTTL, db.unfollowed)
	}
	for _, t := range db.tables {
		if t.enabled() && t.collision != "" {
			d.warnf("the keys of table %s begin with %q: %s", t.table, t.prefix, t.collision)
		}
	}
	if use.partial {
		d.warnf("only %d keys of each server were compared with the patterns, so these begin with %q: make sure that "+
			"none of your keys do", maxScanned, otherPrefix)
	}
}
