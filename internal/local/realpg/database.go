package realpg

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/childproc"
)

// adminLimit bounds one administrative connection, with all that it does.
const adminLimit = 30 * time.Second

// createApp creates the role ringside and the database app where they are missing; a kept data directory has them.
func (s *Server) createApp(ctx context.Context) error {
	return s.admin(ctx, func(ctx context.Context, c *pgx.Conn) error {
		if err := createMissing(ctx, c, "SELECT FROM pg_roles WHERE rolname = 'ringside'", "CREATE ROLE ringside LOGIN SUPERUSER"); err != nil {
			return err
		}
		return createMissing(ctx, c, "SELECT FROM pg_database WHERE datname = 'app'", "CREATE DATABASE app OWNER ringside")
	})
}

func createMissing(ctx context.Context, c *pgx.Conn, exists, create string) error {
	tag, err := c.Exec(ctx, exists)
	if err != nil || tag.RowsAffected() > 0 {
		return err
	}
	_, err = c.Exec(ctx, create)
	return err
}

// admin runs f on a connection of its own, as the superuser.
func (s *Server) admin(ctx context.Context, f func(context.Context, *pgx.Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, adminLimit)
	defer cancel()
	config, err := pgx.ParseConfig(s.AdminDSN())
	if err != nil {
		return err
	}
	config.DialFunc = s.namespace.DialContext
	c, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return err
	}
	return errors.Join(f(ctx, c), c.Close(ctx))
}

// Database creates an empty database for one test, owned by ringside, and returns its DSN. It is dropped when the test
// ends, with the sessions and replication slots that are left in it.
func (s *Server) Database(t childproc.TB) string {
	t.Helper()
	name := s.nextName()
	s.createDatabase(t, name, "OWNER ringside")
	return s.dsn("ringside", name)
}

// Template creates an empty database that lasts as long as the server, for DatabaseFrom.
func (s *Server) Template(t childproc.TB) (name, dsn string) {
	t.Helper()
	name = s.nextName()
	if err := s.exec("CREATE DATABASE " + name + " OWNER ringside"); err != nil {
		t.Fatalf("create database %s: %v", name, err)
	}
	return name, s.dsn("ringside", name)
}

// DatabaseFrom is Database with the contents of a template.
func (s *Server) DatabaseFrom(t childproc.TB, template string) string {
	t.Helper()
	name := s.nextName()
	s.createDatabase(t, name, "OWNER ringside TEMPLATE "+template)
	// CREATE DATABASE does not copy the settings of a database, and ringside's installation may make one.
	err := s.exec(`INSERT INTO pg_db_role_setting SELECT d.oid, setrole, setconfig FROM pg_db_role_setting, pg_database d
	WHERE d.datname = '` + name + `' AND setdatabase = (SELECT oid FROM pg_database WHERE datname = '` + template + `')`)
	if err != nil {
		t.Fatalf("copy the settings of %s: %v", template, err)
	}
	return s.dsn("ringside", name)
}

// DropRoles drops the roles that tests have made, so that later tests may use their names. It leaves a role on which a
// database depends, as after a test binary has crashed.
func (s *Server) DropRoles() error {
	return s.exec(`DO $$ DECLARE role name; BEGIN
	FOR role IN SELECT rolname FROM pg_roles WHERE rolname !~ '^(pg_|postgres$|ringside$)' LOOP
		BEGIN
			EXECUTE format('DROP OWNED BY %1$I; DROP ROLE %1$I', role);
		EXCEPTION WHEN dependent_objects_still_exist THEN END;
	END LOOP; END $$`)
}

// OwnedOptions say how an Owned database differs from the plainest one.
type OwnedOptions struct {
	Replication bool   // the owner may read the write-ahead log, which invalidation and moves need
	With        string // more options of CREATE DATABASE, such as "ENCODING 'LATIN1' TEMPLATE template0"
}

// Owned is a database as a managed service hands it out: its owner may log in and is no superuser.
type Owned struct {
	Name         string // of the database
	Owner        string // the role that owns the database
	Other        string // a role that may log in, and has only the rights of PUBLIC
	DSN          string // as Owner
	OtherDSN     string // as Other
	SuperuserDSN string // as postgres
}

// OwnedDatabase is Database with an owner that is no superuser. The two roles are this database's own, so a test may
// alter them; they stay until DropRoles.
func (s *Server) OwnedDatabase(t childproc.TB, o OwnedOptions) Owned {
	t.Helper()
	name := s.nextName()
	owner, other := name+"_owner", name+"_other"
	rights := "LOGIN"
	if o.Replication {
		rights += " REPLICATION"
	}
	if err := s.exec("CREATE ROLE " + owner + " " + rights + "; CREATE ROLE " + other + " LOGIN"); err != nil {
		t.Fatalf("create the roles of %s: %v", name, err)
	}
	s.createDatabase(t, name, "OWNER "+owner+" "+o.With)
	return Owned{
		Name: name, Owner: owner, Other: other,
		DSN: s.dsn(owner, name), OtherDSN: s.dsn(other, name), SuperuserDSN: s.dsn("postgres", name),
	}
}

// nextName has the process id, since the test binaries of a run take turns on one server.
func (s *Server) nextName() string { return fmt.Sprintf("test_%d_%d", os.Getpid(), s.databases.Add(1)) }

// exec runs statements as the superuser.
func (s *Server) exec(statements string) error {
	return s.admin(context.Background(), func(ctx context.Context, c *pgx.Conn) error {
		_, err := c.Exec(ctx, statements)
		return err
	})
}

// createDatabase creates a database that is dropped when the test ends.
func (s *Server) createDatabase(t childproc.TB, name, options string) {
	t.Helper()
	if err := s.exec("CREATE DATABASE " + name + " " + options); err != nil {
		t.Fatalf("create database %s: %v", name, err)
	}
	t.Cleanup(func() {
		if !s.running() {
			return // gone with its server
		}
		if err := s.drop(name); err != nil {
			t.Errorf("drop database %s: %v", name, err)
		}
	})
}

// drop drops a database. A replication slot keeps it alive, and a session a slot, so both go first.
func (s *Server) drop(name string) error {
	return s.admin(context.Background(), func(ctx context.Context, c *pgx.Conn) error {
		for {
			const dropSlots = `SELECT count(CASE WHEN active_pid IS NULL THEN pg_drop_replication_slot(slot_name)::text END),
				count(pg_terminate_backend(active_pid)) FROM pg_replication_slots WHERE database = $1`
			var dropped, held int
			if err := c.QueryRow(ctx, dropSlots, name).Scan(&dropped, &held); err != nil {
				return fmt.Errorf("drop replication slots: %w", err)
			}
			if held == 0 {
				break
			}
			select { // the context of admin bounds the loop
			case <-ctx.Done():
				return context.Cause(ctx)
			case <-time.After(askEvery):
			}
		}
		_, err := c.Exec(ctx, "DROP DATABASE "+name+" WITH (FORCE)")
		return err
	})
}
