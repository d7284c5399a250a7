package main

import (
	"context"
	"fmt"
	"math/rand/v2"

	"ringside/internal/each"
)

// A mix is the load of an application whose tables are written all the time.
type mix struct {
	schema    string
	requests  []request
	rate      int  // requests a second of all clients together
	warmTurns int  // turns before those that count
	standby   bool // ringside's database has one

	leastHits    float64 // the target in percent of the reads
	mostOfDirect float64 // the target for the processor time of the clients' sessions
	mostOfWhole  float64 // the target for that of the whole server; 0: none
}

// A request is what the application sends for one action of a user.
type request struct {
	weight int
	writes bool
	send   func(context.Context, *client)
}

// sendOne draws a request by its weight.
func sendOne(ctx context.Context, c *client, requests []request) {
	n := c.random.IntN(each.Sum(requests, func(r request) int { return r.weight }))
	for _, r := range requests {
		n -= r.weight
		if n < 0 {
			r.send(ctx, c)
			return
		}
	}
}

// withDraw sends one statement, whose parameter is a number from 1 to n.
func withDraw(n int, sql string) func(context.Context, *client) {
	return func(ctx context.Context, c *client) { c.ask(ctx, sql, c.draw(n)) }
}

const (
	timelineUsers = 500
	timelinePosts = 20_000
)

// In timelineSchema, most users follow a few others, and some follow up to 50.
const timelineSchema = `
create table users (id int primary key, name text, mail text);
create table follows (follower int, followed int, primary key (follower, followed));
create table posts (id bigserial primary key, author int not null, body text, created timestamptz default now());

insert into users select i, 'User ' || i, 'user' || i || '@example.com' from generate_series(1, %[1]d) i;
insert into follows select u, 1 + (7 * u + 31 * n) %% %[1]d
	from generate_series(1, %[1]d) u, generate_series(1, 50 / (1 + u %% 50)) n;
insert into posts (author, body) select 1 + i %% %[1]d, repeat(md5(i::text), 1 + i / 7 %% 4)
	from generate_series(1, %[2]d) i;

create index on follows (followed);
create index on posts (author, id)`

// timeline has the sizes and weights of BenchBase's Twitter load. Unlike that, it reads the posts that it adds.
func timeline() mix {
	return mix{
		schema: fmt.Sprintf(timelineSchema, timelineUsers, timelinePosts),
		rate:   1000, warmTurns: busyWarmTurns, leastHits: 85, mostOfDirect: 0.25,
		requests: []request{
			{weight: 90, send: withDraw(timelineUsers,
				"select * from posts where author = $1 order by id desc limit 10")},
			{weight: 7, send: func(ctx context.Context, c *client) {
				ids := c.askIDs(ctx, "select follower from follows where followed = $1 order by 1 limit 20",
					c.draw(timelineUsers))
				c.ask(ctx, "select id, name from users where id = any($1) order by id", ids)
			}},
			{weight: 1, send: func(ctx context.Context, c *client) {
				ids := c.askIDs(ctx, "select followed from follows where follower = $1 order by 1 limit 20",
					c.draw(timelineUsers))
				c.ask(ctx, "select * from posts where author = any($1) order by id desc limit 100", ids)
			}},
			{weight: 1, send: withDraw(timelinePosts, "select * from posts where id = $1")},
			{weight: 1, writes: true, send: withDraw(timelineUsers,
				"insert into posts (author, body) values ($1, repeat('news ', 16))")},
		},
	}
}

const (
	tenantCount = 200
	// tenantRows is the size of each written table at the start. Row i belongs to tenant 1 + i % tenantCount.
	tenantRows = 200 * tenantCount
)

const tenantsSchema = `
create table plans (id int primary key, name text, seats int);
create table tenants (id int primary key, name text, plan_id int);
create table members (id int primary key, tenant_id int, name text, role text);
create table products (id int primary key, tenant_id int, name text, cents int);
create table orders (id bigserial primary key, tenant_id int, product_id int, state int, cents int);
create table tickets (id bigserial primary key, tenant_id int, member_id int, state int, subject text);

insert into plans select i, 'Plan ' || i, 10 * i from generate_series(1, 3) i;
insert into tenants select i, 'Tenant ' || i, 1 + i %% 3 from generate_series(1, %[1]d) i;
insert into members select i, 1 + i %% %[1]d, 'Member ' || i, 'role ' || i %% 3
	from generate_series(0, 10 * %[1]d - 1) i;
insert into products select i, 1 + i %% %[1]d, 'Product ' || i, i %% 997 from generate_series(0, 20 * %[1]d - 1) i;
insert into orders (tenant_id, product_id, state, cents)
	select 1 + i %% %[1]d, i %% (20 * %[1]d), i %% 3, i %% 997 from generate_series(1, %[2]d) i;
insert into tickets (tenant_id, member_id, state, subject)
	select 1 + i %% %[1]d, i %% (10 * %[1]d), i %% 3, md5(i::text) from generate_series(1, %[2]d) i;

create index on members (tenant_id);
create index on products (tenant_id);
create index on orders (tenant_id, id);
create index on tickets (tenant_id, id)`

// tenants reads the nine panels of a dashboard: three of quiet tables, and three of each written one. One request in
// twenty inserts or updates a row.
func tenants() mix {
	panels := []string{
		"select t.name, p.name, p.seats from tenants t join plans p on p.id = t.plan_id where t.id = $1",
		"select role, count(*) from members where tenant_id = $1 group by 1 order by 1",
		"select * from products where tenant_id = $1 order by name",
		"select * from orders where tenant_id = $1 order by id desc limit 20",
		"select state, count(*), sum(cents) from orders where tenant_id = $1 group by 1 order by 1",
		`select p.name, sum(o.cents) from orders o join products p on p.id = o.product_id and p.tenant_id = o.tenant_id
			where o.tenant_id = $1 group by 1 order by 2 desc, 1 limit 5`,
		"select * from tickets where tenant_id = $1 and state = 0 order by id desc limit 20",
		"select state, count(*) from tickets where tenant_id = $1 group by 1 order by 1",
		`select m.name, count(*) from tickets t join members m on m.id = t.member_id and m.tenant_id = t.tenant_id
			where t.tenant_id = $1 and t.state = 0 group by 1 order by 1`,
	}
	writes := []func(context.Context, *client){
		withDraw(tenantCount, "insert into orders values (default, $1, $1 - 1, 0, 500)"),
		withDraw(tenantCount, "insert into tickets values (default, $1, $1 - 1, 0, 'Help')"),
		withDraw(tenantRows, "update orders set state = (state + 1) % 3 where id = $1"),
		withDraw(tenantRows, "update tickets set state = (state + 1) % 3 where id = $1"),
	}
	return mix{
		schema: fmt.Sprintf(tenantsSchema, tenantCount, tenantRows),
		rate:   1000, warmTurns: busyWarmTurns, leastHits: 85, mostOfDirect: 0.25,
		requests: []request{
			{weight: 95, send: func(ctx context.Context, c *client) {
				c.ask(ctx, panels[c.random.IntN(len(panels))], c.draw(tenantCount))
			}},
			{weight: 5, writes: true, send: func(ctx context.Context, c *client) {
				writes[c.random.IntN(len(writes))](ctx, c)
			}},
		},
	}
}

const (
	wikiPages = 1000
	wikiUsers = 2000
)

// In wikiSchema, a page has five revisions of 1 to 8 KiB.
const wikiSchema = `
create table users (id int primary key, name text, edits int, seen timestamptz);
create table user_groups (user_id int, name text, primary key (user_id, name));
create table blocks (id int primary key, address text, user_id int, reason text);
create table pages (id int primary key, space int, title text, latest int, changed timestamptz, unique (space, title));
create table protections (page_id int primary key, level text);
create table texts (id serial primary key, body text);
create table revisions (id serial primary key, page_id int, text_id int, user_id int, summary text);
create table watches (user_id int, title text, notified timestamptz, primary key (title, user_id));
create table changes (id serial primary key, page_id int, revision_id int, user_id int);
create table log (id serial primary key, page_id int, user_id int, action text);

insert into users select i, 'User ' || i, 0, now() from generate_series(1, %[2]d) i;
insert into user_groups select i, 'editors' from generate_series(1, %[2]d, 20) i;
insert into blocks select i, 'address ' || i, 100 * i, 'spam' from generate_series(1, 20) i;
insert into pages select i, 0, 'Page ' || i, 4 * %[1]d + i, now() from generate_series(1, %[1]d) i;
insert into protections select i, 'editors' from generate_series(1, %[1]d, 50) i;
insert into texts (body) select (select string_agg(md5(i || '.' || n), '') from generate_series(1, 32 * (1 + i %% 8)) n)
	from generate_series(1, 5 * %[1]d) i;
insert into revisions (page_id, text_id, user_id, summary)
	select 1 + (i - 1) %% %[1]d, i, 1 + i %% %[2]d, md5(i::text) from generate_series(1, 5 * %[1]d) i;
insert into watches select u, 'Page ' || 1 + (7 * u + 31 * n) %% %[1]d
	from generate_series(1, %[2]d) u, generate_series(1, 2) n;

create index on blocks (address);
create index on blocks (user_id);
create index on revisions (page_id, id)`

// wiki has the sizes, weights and steps of BenchBase's Wikipedia load.
func wiki() mix {
	return mix{
		schema: fmt.Sprintf(wikiSchema, wikiPages, wikiUsers),
		rate:   170, warmTurns: busyWarmTurns, leastHits: 65, mostOfDirect: 0.65,
		requests: []request{
			{weight: 90, send: func(ctx context.Context, c *client) { visitPage(ctx, c, drawTitle(c)) }},
			{weight: 1, send: func(ctx context.Context, c *client) {
				user := c.draw(wikiUsers)
				c.ask(ctx, "select * from users where id = $1", user)
				c.ask(ctx, "select name from user_groups where user_id = $1", user)
				c.ask(ctx, "select * from blocks where user_id = $1", user)
				readPage(ctx, c, drawTitle(c))
			}},
			{weight: 7, writes: true, send: editPage},
			{weight: 1, writes: true, send: changeWatch("insert into watches values ($1, $2) on conflict do nothing")},
			{weight: 1, writes: true, send: changeWatch("delete from watches where user_id = $1 and title = $2")},
		},
	}
}

// drawTitle follows Zipf's law.
func drawTitle(c *client) string {
	return fmt.Sprint("Page ", 1+rand.NewZipf(c.random, 1.0001, 1, wikiPages-1).Uint64())
}

// visitPage comes from an address that never repeats, so one of its five reads cannot hit.
func visitPage(ctx context.Context, c *client, title string) (page, text int) {
	c.ask(ctx, "select * from blocks where address = $1", fmt.Sprint("address ", c.random.Uint32()))
	return readPage(ctx, c, title)
}

func readPage(ctx context.Context, c *client, title string) (page, text int) {
	page = c.askID(ctx, "select * from pages where space = $1 and title = $2", 0, title)
	c.ask(ctx, "select * from protections where page_id = $1", page)
	text = c.askID(ctx, `select r.text_id, r.user_id, r.summary, p.* from pages p
		join revisions r on r.page_id = p.id and r.id = p.latest where p.id = $1`, page)
	c.ask(ctx, "select body from texts where id = $1", text)
	return page, text
}

func editPage(ctx context.Context, c *client) {
	user, title := c.draw(wikiUsers), drawTitle(c)
	c.ask(ctx, "begin")
	page, text := visitPage(ctx, c, title)
	text = c.askID(ctx, "insert into texts (body) select body || '.' from texts where id = $1 returning id", text)
	revision := c.askID(ctx, "insert into revisions values (default, $1, $2, $3, 'edited') returning id",
		page, text, user)
	c.ask(ctx, "update pages set latest = $1, changed = now() where id = $2", revision, page)
	c.ask(ctx, "insert into changes values (default, $1, $2, $3)", page, revision, user)
	const watchers = "select user_id from watches where title = $1 and user_id <> $2 and notified is null"
	for _, watcher := range c.askIDs(ctx, watchers, title, user) {
		c.ask(ctx, "update watches set notified = now() where title = $1 and user_id = $2", title, watcher)
		c.ask(ctx, "select * from users where id = $1", watcher)
	}
	c.ask(ctx, "insert into log values (default, $1, $2, 'edit')", page, user)
	c.ask(ctx, "update users set edits = edits + 1 where id = $1", user)
	c.ask(ctx, "update users set seen = now() where id = $1", user)
	c.ask(ctx, "commit")
}

func changeWatch(sql string) func(context.Context, *client) {
	return func(ctx context.Context, c *client) {
		user := c.draw(wikiUsers)
		c.ask(ctx, "begin")
		c.ask(ctx, sql, user, drawTitle(c))
		c.ask(ctx, "update users set seen = now() where id = $1", user)
		c.ask(ctx, "commit")
	}
}
