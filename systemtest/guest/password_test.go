package guest

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/redis/go-redis/v9"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
)

// requirePassword makes the server ask the owner of d for this password.
func (d *database) requirePassword(server *realpg.Server, password string) {
	c := d.c
	c.t.Helper()
	parsed, err := pgx.ParseConfig(d.DSN)
	rig.Must(c.t, err)
	admin := rig.Connect(c.t, server.AdminDSN())
	var file string
	rig.Must(c.t, admin.QueryRow(c.t.Context(), "show hba_file").Scan(&file))
	rules, err := os.ReadFile(file)
	rig.Must(c.t, err)
	rig.Must(c.t, os.WriteFile(file, fmt.Appendf(nil, "host all %s all scram-sha-256\n%s", parsed.User, rules), 0o600))
	_, err = admin.Exec(c.t.Context(), fmt.Sprintf("alter role %s password '%s'; select pg_reload_conf()", parsed.User, password))
	rig.Must(c.t, err)
	rig.Eventually(c.t, func() error {
		if d.try("select") == nil {
			return errors.New("the server asks for no password")
		}
		return nil
	})
}

// withPassword returns the DSN of d with a password.
func (d *database) withPassword(password string) string {
	return strings.Replace(d.DSN, "@", ":"+password+"@", 1)
}

func TestANewShardsPasswordArrivesByReload(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	const password, mistyped = "pw-of-s2", "pw-mistyped"
	c := start(t, plan{schema: usersAndItems, keyspaces: []string{userNames}, sidecars: 2, spares: 1, ownServer: true})
	a1, a2, s2 := c.sidecars[0], c.sidecars[1], c.databases[1]
	c.databases[0].exec(`insert into users select i, 'u' || i from generate_series(1, 20) i`)
	s2.requirePassword(c.server, password)
	connection := a2.Client.Conn()
	defer connection.Close()
	rig.Must(t, connection.ClientSetName(t.Context(), "stays").Err())

	if o := a1.Run("shard", "add", "s2", s2.DSN); o.Code != 1 || !strings.Contains(o.Stderr, "SIGHUP") {
		t.Fatalf("without the password: exit %d, %s", o.Code, o.Stderr)
	}

	// One sidecar gets a wrong password, and the right one only after the shard has joined.
	c.Plan.Shards = append(c.Plan.Shards, rig.Shard{})
	list := func(s *sidecar, password string) {
		t.Helper()
		if c.Plan.Shards[1].DSN = s2.withPassword(password); !s.reload() {
			t.Fatalf("%s has refused its file", s.Name)
		}
	}
	list(a1, password)
	list(a2, mistyped)
	a1.MustRun("shard", "add", "s2", s2.DSN, "--wait")
	list(a2, password)

	a1.MustRun("table", "shard", "users", "--by", "id", "--wait")
	a1.MustRun("move", "start", "--wait")
	for i, key := range numbered("user", 20) {
		a2.Want(fmt.Sprintf("u%d", i+1), "GET", key)
		a2.Want("OK", "SET", key, "new")
	}
	s2.DSN = s2.withPassword(password)
	if moved := s2.query(`select count(*)::text from users where name = 'new'`); moved == "0" {
		t.Error("no row was written to s2")
	}
	if name, err := connection.ClientGetName(t.Context()).Result(); name != "stays" || errors.Is(err, redis.Nil) {
		t.Errorf("a client lost its connection: %q, %v", name, err)
	}
	for _, s := range c.sidecars {
		shown := s.Printed() + s.Page("/topology") + s.Page("/pools") + s.Page("/status")
		if strings.Contains(shown, password) || strings.Contains(shown, mistyped) {
			t.Errorf("%s shows a password", s.Name)
		}
	}
}
