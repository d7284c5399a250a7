package localcluster

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/internal/each"
)

// Endpoint describes the sidecars' SQL endpoint. Its zero value has the database app, and the user app.
type Endpoint struct {
	// Users get roles on the shards that are no superusers. The first owns the demo's tables.
	Users []User
	// Keys are further keys of the section postgres with their values in YAML, such as "query_wait": "1s".
	Keys map[string]string
	// Books adds the small tables authors and books, whose results a new cluster caches.
	Books bool
}

// User is a user of the SQL endpoint. Its password is its name.
type User struct {
	Name     string
	PoolMode string // empty: transaction
}

func (e *Endpoint) users() []User {
	if len(e.Users) == 0 {
		return []User{{Name: "app"}}
	}
	return e.Users
}

// config returns the section of a sidecar's configuration, which is empty for nil.
func (e *Endpoint) config(listen string) string {
	if e == nil {
		return ""
	}
	var b strings.Builder
	fmt.Fprintf(&b, "postgres:\n  listen: %q\n  database: app\n  users:\n", listen)
	for _, u := range e.users() {
		fmt.Fprintf(&b, "    - { name: %q, password: %[1]q, pool_mode: %s }\n", u.Name, cmp.Or(u.PoolMode, "transaction"))
	}
	if e.Books {
		fmt.Fprintf(&b, "  cached_tables: [%s]\n", bookTables)
	}
	for _, key := range slices.Sorted(maps.Keys(e.Keys)) {
		fmt.Fprintf(&b, "  %s: %s\n", key, e.Keys[key])
	}
	return b.String()
}

// DSN leads to the sidecar's SQL endpoint as its first user. It is empty if the sidecar has none.
func (s *Sidecar) DSN() string {
	if s.Endpoint == nil {
		return ""
	}
	return s.DSNOf(s.Endpoint.users()[0].Name)
}

// DSNOf leads to the sidecar's SQL endpoint as a user.
func (s *Sidecar) DSNOf(user string) string {
	return fmt.Sprintf("postgres://%s@%s/app?sslmode=disable", url.UserPassword(user, user), s.Postgres)
}

// grants let the role %[1]s create tables and use all of the schema public, whichever of the cluster's roles made them.
// With pg_read_all_data it can run pg_dump, which reads ringside's own tables too.
const grants = `
grant create on database app to %[1]s;
grant all on schema public to %[1]s;
grant pg_read_all_data to %[1]s;
grant all on all tables in schema public to %[1]s;
grant all on all sequences in schema public to %[1]s;
alter default privileges for role %[2]s in schema public grant all on tables to %[1]s;
alter default privileges for role %[2]s in schema public grant all on sequences to %[1]s;`

// createRoles creates what an earlier start has not.
func (c *Cluster) createRoles(ctx context.Context) error {
	if c.o.Endpoint == nil {
		return nil
	}
	roles := each.Map(c.o.Endpoint.users(), func(u User) string { return pgx.Identifier{u.Name}.Sanitize() })
	var sql strings.Builder
	for _, role := range roles { // the shards trust connections from this machine, so a role needs no password
		fmt.Fprintf(&sql, "do $$ begin create role %s login; exception when duplicate_object then end $$;", role)
	}
	for _, role := range roles {
		fmt.Fprintf(&sql, grants, role, "ringside, "+strings.Join(roles, ", "))
	}
	fmt.Fprintf(&sql, "alter table public.users owner to %[1]s; alter table public.orders owner to %[1]s", roles[0])
	return c.onShards(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, sql.String())
		return err
	})
}
