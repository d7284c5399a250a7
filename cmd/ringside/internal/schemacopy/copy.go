package schemacopy

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
	"ringside/internal/pgpool"
)

const (
	application    = "ringside copy-schema"
	connectTimeout = 10 * time.Second
	// lockTimeout bounds each wait for a migration on the home shard, and for another copy to the same target.
	lockTimeout = 30 * time.Second
)

// Request describes one copy. Its connection strings have no password, and lead past any pooler.
type Request struct {
	Home     string // the name of the home shard
	From, To string
	Role     string // logs in to both databases; empty: the roles of From and To do
	// FromSecret and ToSecret are connection strings that may have the passwords for From and To. Each counts only if
	// it names the role that logs in, and may be empty.
	FromSecret, ToSecret string
}

// Copy copies the schema. copied is false if the target has this very schema from an earlier copy. An error names the
// cause and the cure, and unless it is that of the commit, nothing has changed.
func Copy(ctx context.Context, r Request) (copied bool, err error) {
	home, _, err := r.connect(ctx, r.From, r.FromSecret)
	if err != nil {
		return false, fmt.Errorf("home shard %s: %w%s", r.Home, err,
			connectCure(err, ": if this host reaches it by another address, give that in --copy-from"))
	}
	defer func() { _ = home.Close(ctx) }() // it has only read
	target, sidecarRole, err := r.connect(ctx, r.To, r.ToSecret)
	if err != nil {
		return false, fmt.Errorf("the new database: %w%s", err, connectCure(err, ""))
	}
	defer func() { _ = target.Close(ctx) }() // which rolls back what is not committed

	from, err := describeHome(ctx, home, r.Home)
	if err != nil {
		return false, fmt.Errorf("home shard %s: %w%s", r.Home, err, privilegeCure(err))
	}
	dump, err := r.dump(ctx, from)
	if err != nil {
		return false, err
	}
	tx, err := target.Begin(ctx)
	if err != nil {
		return false, fmt.Errorf("the new database: %w", err)
	}
	to, err := describeTarget(ctx, tx, sidecarRole)
	if err != nil {
		return false, fmt.Errorf("the new database: %w%s", err, privilegeCure(err))
	}
	digest := sha256.Sum256([]byte(dump))
	mark := fmt.Sprintf("made by ringside shard add --copy-schema, from a dump with SHA-256 %x", digest)
	if to.Mark == mark {
		return false, nil
	}
	if err := judge(from, to); err != nil {
		return false, err
	}
	if err := apply(ctx, tx, from, to, adapt(dump, to.Schemas), mark); err != nil {
		return false, fmt.Errorf("the new database refuses the schema, and is unchanged: %w%s", err, privilegeCure(err))
	}
	if err := tx.Commit(ctx); err != nil {
		return false, fmt.Errorf("the new database may or may not have the schema: repeat the command: %w", err)
	}
	return true, nil
}

// connect also returns the role that dsn names.
func (r Request) connect(ctx context.Context, dsn, secret string) (conn *pgx.Conn, role string, err error) {
	login, role, err := r.login(dsn)
	if err != nil {
		return nil, "", err
	}
	conf, err := pgpool.Configure(login, pgpool.Options{
		ApplicationName: application, ForceApplicationName: true, OwnSession: true, UTF8: true,
		NoFailpoints: true, ConnectTimeout: connectTimeout, LockTimeout: lockTimeout,
	})
	if err != nil {
		return nil, "", err
	}
	conf.ConnConfig.Password = cmp.Or(passwordOf(cmp.Or(r.Role, role), secret), conf.ConnConfig.Password)
	conn, err = pgx.ConnectConfig(ctx, conf.ConnConfig)
	return conn, role, err
}

// passwordOf returns the password with which a connection string would log in as role; empty if it names another.
func passwordOf(role, dsn string) string {
	conf, err := pgpool.Configure(dsn, pgpool.Options{})
	if dsn == "" || err != nil || conf.ConnConfig.User != role {
		return ""
	}
	return conf.ConnConfig.Password
}

// login returns the connection string with Role in place of its own role, and that role.
func (r Request) login(dsn string) (login, role string, err error) {
	conf, err := pgpool.Configure(dsn, pgpool.Options{})
	if err != nil {
		return "", "", err
	}
	c := conf.ConnConfig
	if r.Role == "" {
		return dsn, c.User, nil
	}
	// A database that is not named has the name of the role.
	return withParameter(withParameter(dsn, "dbname", cmp.Or(c.Database, c.User)), "user", r.Role), c.User, nil
}

// dropReferenceTriggersSQL removes the triggers that would mark the empty reference tables as the home shard's. A
// sidecar attaches them as copies, and fills them.
const dropReferenceTriggersSQL = `
do $$
declare
	t record;
begin
	for t in select g.tgname, g.tgrelid::regclass as tbl from pg_trigger g
		where g.tgfoid = to_regproc('ringside.guard_reference') and g.tgparentid = 0
	loop
		execute format('drop trigger %I on %s', t.tgname, t.tbl);
	end loop;
end $$;
`

func apply(ctx context.Context, tx pgx.Tx, from home, to target, script, mark string) error {
	// The server parses the whole script before it runs the script's own SET.
	if _, err := tx.Exec(ctx, `select set_config('standard_conforming_strings', 'on', true)`); err != nil {
		return err
	}
	script += dropReferenceTriggersSQL + "comment on table ringside.view is '" + mark + "'"
	if _, err := tx.Conn().PgConn().Exec(ctx, script).ReadAll(); err != nil {
		return err
	}
	for _, s := range from.Settings {
		// FROM CURRENT takes a list, such as search_path, without the quoting that SET would need.
		alter := "alter database " + to.Database
		if s.Role != "" {
			alter = "alter role " + s.Role + " in database " + to.Database
		}
		err := withSetting(ctx, tx, s, alter+" set "+pgx.Identifier{s.Name}.Sanitize()+" from current")
		if err != nil {
			return fmt.Errorf("setting %s: %w", s.Name, err)
		}
	}
	return nil
}

// withSetting runs a statement while s is in effect.
func withSetting(ctx context.Context, tx pgx.Tx, s setting, statement string) error {
	var before *string
	if err := tx.QueryRow(ctx, `select current_setting($1, true)`, s.Name).Scan(&before); err != nil {
		return err
	}
	const set = `select set_config($1, $2, true)`
	if _, err := tx.Exec(ctx, set, s.Name, s.Value); err != nil {
		return err
	}
	if _, err := tx.Exec(ctx, statement); err != nil {
		return err
	}
	_, err := tx.Exec(ctx, set, s.Name, before)
	return err
}

const asSuperuser = ": repeat the command with --copy-as ROLE, naming a superuser or the service's administrator"

func privilegeCure(err error) string {
	if pgcatalog.SQLState(err) == "42501" {
		return asSuperuser
	}
	return ""
}

func connectCure(err error, otherwise string) string {
	if pgcatalog.SQLState(err) == "28P01" {
		return ": this command takes passwords from the file that -c names, else from PGPASSWORD or ~/.pgpass"
	}
	return otherwise
}
