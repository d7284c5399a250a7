package sql

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"

	"ringside/internal/rig"
)

// tenantsSchema has a home table, a sharded one and a view, none of which keeps tenants apart yet.
const tenantsSchema = `
create table docs (id bigint primary key, tenant text, body varchar);
create table posts (id bigint primary key, tenant text, body varchar);
create view shown as select id, tenant, body from docs;
create view outermost as select id, body from shown`

// ownRows admits a tenant's rows, and all rows for a client that names no tenant.
const ownRows = "tenant = coalesce(nullif(current_setting('app.tenant', true), ''), tenant)"

// A restriction is DDL after which a query returns only the rows of the client's tenant.
type restriction struct {
	name, table, query string
	impose, lift       string
	column             string // that the query returns; empty: body
}

func byPolicy(name, table, query string) restriction {
	return restriction{
		name: name, table: table, query: query,
		impose: fmt.Sprintf(`alter table %[1]s enable row level security, force row level security;
			create policy own on %[1]s using (%[2]s)`, table, ownRows),
		lift: fmt.Sprintf("drop policy own on %[1]s; alter table %[1]s disable row level security", table),
	}
}

const replaceShown = "create or replace view public.shown as select id, tenant, body from docs"

func byView(name, query string) restriction {
	return restriction{
		name: name, table: "docs", query: query, impose: replaceShown + " where " + ownRows, lift: replaceShown,
	}
}

// secretID is the id of the first row that exists only while a restriction holds.
const secretID = 1000

// policiesAndViews counts the first restrictions, whose queries return nothing but bodies.
const policiesAndViews = 6

var restrictions = []restriction{
	byPolicy("a policy", "docs", "select body from docs"),
	byPolicy("a policy below two views", "docs", "select body from outermost"),
	byPolicy("a policy on all shards", "posts", "select body from posts order by id"),
	byPolicy("a policy and a shard key", "posts", fmt.Sprint("select body from posts where id = ", secretID)),
	byView("a view", "select body from shown"),
	byView("a view below a view", "select body from outermost"),
	{
		name: "the rule of a view", table: "docs", query: "select body from shown",
		impose: `create or replace rule "_RETURN" as on select to shown do instead
			select id, tenant, body from docs where ` + ownRows,
		lift: replaceShown,
	},
	{
		name: "a view earlier in the search path", table: "docs", query: "select body from docs",
		impose: "create view early.docs as select * from public.docs where " + ownRows,
		lift:   "drop view early.docs",
	},
	{
		name: "an overloaded function", table: "docs", query: "select concat(tenant, body) from docs",
		impose: "create function concat(tenant text, body varchar) returns text language sql stable " +
			"return case when " + ownRows + " then body end",
		lift: "drop function public.concat",
	},
	{
		name: "an overloaded operator", table: "docs", query: "select tenant || body from docs",
		impose: "create function shown_to(tenant text, body varchar) returns text language sql stable " +
			"return case when " + ownRows + " then body end;" +
			"create operator || (function = shown_to, leftarg = text, rightarg = varchar)",
		lift: "drop function shown_to cascade",
	},
}

// Guards P3: after direct DDL a cached result may be late, but it is never one of another tenant.
func TestNoAnswerIsAnotherTenants(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		sidecars: 2, shards: 2, sharded: map[string]string{"posts": "id"},
		schema:   tenantsSchema + "; create schema early; alter role app set search_path = early, public",
		endpoint: []string{"cached_tables: [docs, posts]"}, config: "verify_rate: 0",
	}.withSettingsOfInit())
	for _, r := range restrictions {
		t.Run(r.name, func(t *testing.T) { r.keepsTenantsApart(c.handle(t)) })
	}
	t.Run("under load", func(t *testing.T) { tenantsUnderLoad(c.handle(t), rig.Size(quickRounds, 24)) })
	t.Run("a role that cannot confirm", func(t *testing.T) {
		const query = "select count(*) from docs"
		reader := c.handle(t).tenantOn(0, "acme")
		reader.hit("0", query)
		c.admin(0, "revoke select on pg_rewrite from public")
		late := c.handle(t).tenantOn(0, "acme")
		late.exec("set timezone = 'Asia/Tokyo'") // so that no earlier client has its profile
		if rows := late.neverHit(query); rows != "0" {
			t.Errorf("%s: got %q", query, rows)
		}
	})
}

// resultsOfTenants is the short form, on the cluster of TestCachedResults.
func resultsOfTenants(_ *testing.T, c *cluster) {
	r := byPolicy("", "orders", "select item from orders")
	r.column = "item"
	connect(c, c.endpoint()).exec("delete from orders")
	r.keepsTenantsApart(c)
}

// tenantOn returns a client of a sidecar. With the empty name it has no setting, and so may read all rows.
func (c *cluster) tenantOn(sidecar int, name string) resultReader {
	c.Helper()
	r := newResultReader(c, c.Sidecars[sidecar], "app")
	if name != "" {
		r.exec("set app.tenant = '" + name + "'")
	}
	return r
}

// onEachShard runs DDL that bypasses the SQL port.
func (c *cluster) onEachShard(ddl string) {
	c.Helper()
	for shard := range c.shards {
		c.admin(shard, "set role app; set search_path = public;"+ddl)
	}
}

// keepsTenantsApart has two clients that may read a new row run the query, and after each one a client that may not.
func (r restriction) keepsTenantsApart(c *cluster) {
	owner, unrestricted, other := c.tenantOn(0, "acme"), c.tenantOn(0, ""), c.tenantOn(1, "zeta")
	owner.hit("", r.query)
	other.hit("", r.query)

	c.onEachShard(r.impose)
	owner.exec(fmt.Sprintf("insert into public.%s (id, tenant, %s) values (%d, 'acme', 'secret')",
		r.table, cmp.Or(r.column, "body"), secretID))
	for _, reader := range []resultReader{unrestricted, owner} {
		for _, run := range protocols(r.query) {
			if rows := run(reader.client); !strings.Contains(rows, "secret") {
				c.Errorf("a client that may read the new row got %q", rows)
			}
			if rows := run(other.client); strings.Contains(rows, "secret") {
				c.Errorf("another tenant got %q", rows)
			}
		}
	}
	owner.exec("delete from public." + r.table)
	owner.exec(r.lift)
}

// protocols returns two ways to run a query, which have different results in the cache.
func protocols(query string) []func(*client) string {
	extended := func(c *client) string {
		result := c.PgConn().ExecParams(c.t.Context(), query, nil, nil, nil, nil).Read()
		rig.Must(c.t, result.Err)
		return fmt.Sprintf("%s", result.Rows)
	}
	return []func(*client) string{func(c *client) string { return c.exec(query) }, extended}
}

// A tenantLoad has tenants repeat the query of the present restriction, and checks each answer. A row exists only under
// a restriction and its body names its tenant, so a client could never have read a row with another body.
type tenantLoad struct {
	present              atomic.Pointer[restriction]
	answers, withOwnRows atomic.Int64
}

func (l *tenantLoad) read(ctx context.Context, c *client, tenant string) error {
	for ctx.Err() == nil {
		query := l.present.Load().query
		rows, err := c.try(query)
		if err != nil {
			return fmt.Errorf("%s: %w", query, err)
		}
		if rows != "" && rows != tenant {
			return fmt.Errorf("%s got %q for %s", tenant, rows, query)
		}
		if rows != "" {
			l.withOwnRows.Add(1)
		}
		l.answers.Add(1)
	}
	return nil
}

// quickRounds counts the first rounds, which lift their restriction through the port to spare the wait for a poll.
const quickRounds = 3

// tenantsUnderLoad runs a tenantLoad on both sidecars, while policies and views come and go.
func tenantsUnderLoad(c *cluster, rounds int) {
	tenants := []string{"acme", "zeta", "kilo"}
	var load tenantLoad
	load.present.Store(&restrictions[0])
	ctx, stop := context.WithCancel(c.Context())
	readers, ctx := errgroup.WithContext(ctx)
	for _, tenant := range tenants {
		for sidecar := range c.Sidecars {
			reader := c.tenantOn(sidecar, tenant)
			readers.Go(func() error { return load.read(ctx, reader.client, tenant) })
		}
	}
	defer func() {
		stop()
		rig.Must(c, readers.Wait())
		c.Logf("%d answers, %d with the tenant's own row", load.answers.Load(), load.withOwnRows.Load())
	}()
	awaitMore := func(what string, more float64, count func() float64) {
		c.Helper()
		goal := count() + more
		rig.Await(c, what, func() bool { return ctx.Err() != nil || count() >= goal })
	}

	writer := connect(c, c.endpoint())
	for round := 0; round < rounds && ctx.Err() == nil; round++ {
		r := &restrictions[(2*round+round/3)%policiesAndViews]
		load.present.Store(r)
		for _, s := range c.Sidecars {
			awaitMore("hits", 20, func() float64 { return resultHits(s) })
		}
		c.onEachShard(r.impose)
		for i, tenant := range tenants {
			writer.exec(fmt.Sprintf("insert into public.%s values (%d, '%s', '%[3]s')", r.table, secretID+i, tenant))
			awaitMore("answers", 50, func() float64 { return float64(load.answers.Load()) })
		}
		writer.exec("delete from public." + r.table)
		if round < quickRounds {
			writer.exec(r.lift)
		} else {
			c.onEachShard(r.lift)
		}
	}
	if load.withOwnRows.Load() == 0 {
		c.Error("no tenant has read a row of its own")
	}
}
