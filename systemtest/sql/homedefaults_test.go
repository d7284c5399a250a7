package sql

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/local/realpgbouncer"
	"ringside/internal/pgcatalog"
	"ringside/internal/rig"
)

const (
	// eventsSchema has a view, a default, a trigger, a check and a policy whose results depend on settings.
	eventsSchema = `
		create extension pg_trgm;
		create table ev (id int8 primary key, at timestamptz, region text, body text, words tsvector, doc xml,
			made_in text default current_setting('app.region', true));
		create view regional as select * from ev
			where current_setting('app.region', true) is null or region = current_setting('app.region', true);
		create view of_site as select id, current_setting('app.site', true) site from ev;
		create function index_words() returns trigger language plpgsql as $$
			begin new.words := to_tsvector(new.body); return new; end $$;
		create trigger index_words before insert on ev for each row execute function index_words();
		grant select on ev, regional, of_site to other`
	fillEvents = `insert into ev (id, at, region, body, doc) select i, '2026-01-01 23:30Z',
		case i % 4 when 0 then 'eu' else 'us' end, 'running', 'a<b/>' from generate_series(1, 40) i`
	eventsKeyspace = `{ name: ev, pattern: "ev:{id:int}", table: ev, ttl: 10m }`

	// homeSettings and awaySettings configure the servers. Their differences change each of eventQueries.
	homeSettings = `alter role app set app.region = 'eu'; alter role ringside set app.region = 'eu';
		alter database app set app.motto = 'it''s a \ "café" -c x=y'; alter database app set timezone = 'UTC'`
	awaySettings = `alter role app set app.region = 'us'; alter role app set search_path = pg_catalog;
		alter database app set datestyle = 'SQL, DMY'; alter database app set default_text_search_config = 'simple';
		alter role all set timezone = 'Europe/Berlin'; alter role app set transform_null_equals = on;
		alter role app set role = other; alter role app set default_transaction_read_only = on;
		alter database app set pg_trgm.similarity_threshold = 0.9`
)

var eventQueries = []string{
	"select count(*) from ev where at::date = '2026-01-01'",
	"select count(*) from regional",
	"select count(*) from ev where body % 'runnin'",
	"select distinct site from of_site",
	"select distinct at::text, words, made_in from ev",
	"select count(*) from ev where region = null is null",
	"select id, current_user, current_setting('app.motto') from ev order by id",
}

// configure gives a shard a setting in its configuration files.
func (c *cluster) configure(shard int, name, value string) {
	c.Helper()
	admin := connect(c, c.direct(shard, "postgres"))
	defer admin.close()
	admin.exec("select set_config($1, $2, false)", name, value) // ALTER SYSTEM takes only a name that the session knows
	admin.exec(fmt.Sprintf("alter system set %s = '%s'", name, value))
	admin.exec("select pg_reload_conf()")
	rig.Eventually(c, func() error {
		return differ(name, c.admin(shard, fmt.Sprintf("select current_setting('%s', true)", name)), value)
	})
}

// eventsPlan has the table ev, at default settings.
func eventsPlan(shards, spares int) plan {
	return plan{shards: shards, spares: spares, defaultLimits: true, config: "verify_rate: 0", schema: eventsSchema,
		keyspaces: []string{eventsKeyspace}}
}

// unlikeServers returns a cluster without sidecars whose second server is configured unlike its first, and one plain
// server that is configured like the first.
func unlikeServers(t *testing.T, p plan) (c, oracle *cluster) {
	c, oracle = startServers(t, p, 1), startServers(t, eventsPlan(1, 0), 0)
	for _, home := range []*cluster{c, oracle} {
		home.admin(0, homeSettings)
		home.configure(0, "app.site", "north")
	}
	c.configure(1, "xmloption", "document")
	c.admin(1, awaySettings)
	connect(t, oracle.direct(0, "app")).exec(fillEvents)
	return c, oracle
}

func (c *cluster) shardEvents(p plan) {
	c.Helper()
	c.startSidecars(p, map[string][]string{"id": {"users", "ev"}, "tenant": {"orders"}})
}

// spreadEvents adds the second server as a shard, and gives it its rows.
func (c *cluster) spreadEvents() {
	c.Helper()
	c.First().MustRun("shard", "add", "s2", c.shards[1].DSN(), "--wait")
	c.First().MustRun("table", "shard", "--wait", "--by", "id", "users", "ev")
	c.First().MustRun("table", "shard", "--wait", "--by", "tenant", "orders")
	c.First().MustRun("move", "start", "--wait", "--vnodes", "0-32767", "--to", "s2")
}

// sameEvents returns how two clients differ in their answers to eventQueries.
func sameEvents(got, want *client) error {
	for _, sql := range eventQueries {
		if err := differ(sql, got.outcome(sql), want.outcome(sql)); err != nil {
			return err
		}
	}
	return nil
}

// Guards P10: every shard computes with the defaults that the role has on the home shard.
func TestEveryShardComputesAsTheHomeShard(t *testing.T) {
	t.Parallel()
	p := eventsPlan(2, 0)
	c, oracle := unlikeServers(t, p)
	c.shardEvents(p)
	connect(t, c.endpoint()).exec(fillEvents)
	compare := func(user, parameters string, statements ...string) error {
		got := connect(t, dsn(c.Running()[0].Postgres, user, "app")+parameters)
		want := connect(t, oracle.direct(0, user)+parameters)
		defer got.close()
		defer want.close()
		for _, sql := range statements {
			got.exec(sql)
			want.exec(sql)
		}
		return sameEvents(got, want)
	}
	const (
		sets = "set timezone = 'Asia/Tokyo'; set app.region = 'us'"
		own  = "&timezone=America/Lima&app.region=us"
	)
	for _, test := range []struct {
		user, parameters string
		statements       []string
	}{
		{"app", "", nil},
		{"other", "", nil},
		{"batch", "", nil},
		{"app", own, nil},
		{"app", "", []string{sets}},
		{"app", "", []string{sets, "reset timezone"}},
		{"app", "", []string{sets, "reset all"}},
		{"app", "", []string{sets, "discard all"}},
		{"app", "", []string{sets, "begin", "select count(*) from ev", "reset all"}},
		{"app", "", []string{"set role other", "reset role"}},
		{"app", own, []string{sets, "reset all"}},
	} {
		if err := compare(test.user, test.parameters, test.statements...); err != nil {
			t.Errorf("%+v: %v", test, err)
		}
	}

	// This client keeps a session on the home shard, and with it the defaults of its login.
	keeper, keepersOracle := connect(t, c.endpoint()), connect(t, oracle.direct(0, "app"))
	keeper.exec("select pg_advisory_lock(1)")
	const throughThePort = "alter role app in database app set timezone = 'Asia/Tokyo'"
	keeper.exec(throughThePort)
	oracle.admin(0, throughThePort)
	rig.Must(t, compare("app", ""))
	rig.Must(t, sameEvents(keeper, keepersOracle))
	keeper.exec("begin; reset all")
	rig.Must(t, sameEvents(keeper, keepersOracle))
	keeper.close()

	for _, home := range []*cluster{c, oracle} {
		home.admin(0, "alter role app set app.region = 'us'")
	}
	rig.Eventually(t, func() error { return compare("app", "") })
	for _, home := range []*cluster{c, oracle} {
		home.configure(0, "app.site", "south")
	}
	rig.Eventually(t, func() error { return compare("app", "") })
}

// Guards P10 and P11: a sidecar that starts while the home shard is down has that shard's defaults, also for a role
// that has not been used yet.
func TestDefaultsOutlastTheHomeShard(t *testing.T) {
	t.Parallel()
	p := eventsPlan(2, 0)
	c, oracle := unlikeServers(t, p)
	c.shardEvents(p)
	connect(t, c.endpoint()).exec(fillEvents)
	awaitCopyOfHome(c)
	away := c.keysOn(1, 1, 1)[0]
	rig.Must(t, c.shards[0].Kill())
	late := c.Add().MustStart()
	sql := fmt.Sprint("select at, current_setting('app.region', true), current_setting('app.site') from ev ",
		"where id = ", away)
	for _, user := range []string{"app", "other"} {
		connect(t, dsn(late.Postgres, user, "app")).want(connect(t, oracle.direct(0, user)).exec(sql), sql)
	}
}

func awaitCopyOfHome(c *cluster) {
	c.Helper()
	connect(c, c.direct(1, "ringside")).await("t", "select exists (select from ringside.home_catalog where own_stamp = ("+
		pgcatalog.StampSQL+"))")
}

func transactionPooler(t *testing.T, dsn string) string {
	return realpgbouncer.Start(t, dsn, realpgbouncer.Options{}).DSN()
}

// Guards P10: the defaults and triggers that a write of the Redis port runs see the home shard's settings, with or
// without a SQL port and a pooler.
func TestTheRedisPortComputesAsTheHomeShard(t *testing.T) {
	t.Parallel()
	for _, pooled := range []bool{false, true} {
		t.Run(fmt.Sprint("pooled=", pooled), func(t *testing.T) {
			t.Parallel()
			p := eventsPlan(2, 0)
			c, _ := unlikeServers(t, p)
			if pooled {
				c.Plan.SQL = nil
				for i, shard := range c.shards {
					c.Plan.Shards[i].DSN = transactionPooler(t, shard.DSN())
					c.Plan.Shards[i].Keys = []string{fmt.Sprintf("direct_dsn: %q", shard.DSN())}
				}
			}
			c.shardEvents(p)
			write := func(shard int, from int64) string {
				id := c.keysOn(shard, from, 1)[0]
				c.First().Want("OK", "SET", fmt.Sprint("ev:", id), `{"body":"running"}`)
				return c.admin(shard, fmt.Sprint("select words, made_in from ev where id = ", id))
			}
			rig.Must(t, differ("the row", write(1, 1), write(0, 1)))
			c.admin(0, "alter role ringside set app.region = 'asia'")
			next := int64(0)
			rig.Eventually(t, func() error {
				next += 100
				return differ("after ALTER ROLE", write(1, next), "'run':1|asia")
			})
		})
	}
}

// Guards P10: a move and the copy of a reference table read and compare values by the home shard's settings.
func TestRowsMoveUnderTheHomeShardsDefaults(t *testing.T) {
	t.Parallel()
	p := eventsPlan(1, 1)
	p.schema += "; create table pages (id int primary key, doc xml, tags text[])"
	c, oracle := unlikeServers(t, p)
	c.admin(1, "alter database app set array_nulls = off")
	c.shardEvents(p)
	app := connect(t, c.endpoint())
	app.exec(fillEvents + "; insert into pages values (1, 'a<b/>', '{NULL}')")
	c.First().MustRun("table", "reference", "pages", "--wait")
	c.spreadEvents()
	rig.Must(t, differ("rows on s2", c.admin(1, "select count(*) > 0 from ev"), "t"))
	app.exec("insert into pages values (2, 'c<d/>', '{NULL}')")
	rig.Must(t, differ("the copy", c.admin(1, "select count(*) from pages where tags[1] is null"), "2"))
	rig.Must(t, sameEvents(app, connect(t, oracle.direct(0, "app"))))
}

// Guards P13: a difference that no session can be given is refused with its fix, when the shard is added and later.
func TestDefaultsThatCannotBePassedAreRefused(t *testing.T) {
	t.Parallel()
	p := eventsPlan(1, 1)
	c := startServers(t, p, 1)
	c.shardEvents(p)
	c.admin(0, "alter database app set app.key = '"+strings.Repeat("k", 12_000)+"'")
	c.admin(1, "alter database app set app.key = '"+strings.Repeat("k", 12_000)+"'")
	c.admin(1, "create database german template template0 locale_provider icu icu_locale 'de'")
	c.admin(1, "create database latin template template0 encoding 'LATIN1' locale 'C'")
	for _, database := range []string{"german", "latin"} {
		other := strings.Replace(c.shards[1].DSN(), "/app", "/"+database, 1)
		connect(t, other).exec(tables + ";" + eventsSchema)
		c.First().Run("shard", "add", "s2", other).Fails("locale", "create database")
	}
	differences := []struct{ name, make, undo string }{
		{"app.region", "alter role app set app.region = 'us'", "alter role app reset app.region"},
		{"app.other", "alter database app set app.other = 'x'", "alter database app reset app.other"},
		{"session_replication_role", "alter role app set session_replication_role = replica", "alter role app reset all"},
		{"app.key", "alter role app set app.key = 'secret'", "alter role app reset all"},
	}
	for _, d := range differences {
		c.admin(1, d.make)
		c.First().Run("shard", "add", "s2", c.shards[1].DSN()).Fails(d.name, "alter")
		c.admin(1, d.undo)
	}
	c.admin(0, "create text search configuration own (copy = simple);"+
		"alter role other set default_text_search_config = 'public.own'")
	c.First().Run("shard", "add", "s2", c.shards[1].DSN()).Fails("rejects", "default_text_search_config")
	c.admin(0, "alter role other reset all")
	c.spreadEvents()
	app := connect(t, c.endpoint())
	app.exec(fillEvents)
	for _, d := range differences {
		c.admin(1, d.make)
		rig.Eventually(t, func() error { return differ(d.name, app.outcome("select count(*) from ev"), "error 55000") })
		refusal := app.wantError("55000", "select count(*) from regional")
		if !strings.Contains(refusal.Message, d.name) || !strings.Contains(refusal.Hint, "alter") ||
			strings.Contains(refusal.Message+refusal.Hint, "secret") {
			t.Errorf("%s: the client gets %q with the hint %q", d.name, refusal.Message, refusal.Hint)
		}
		if status := c.First().Run("status").String(); d.name == "app.region" && !strings.Contains(status, d.name) {
			t.Errorf("status does not name %s:\n%s", d.name, status)
		}
		app.want("0", "select count(*) from notes")
		c.admin(1, d.undo)
		rig.Eventually(t, func() error { return differ(d.name, app.outcome("select count(*) from regional"), "40") })
	}
}

// Guards P10: a standby evaluates a policy by the settings of its primary, not by those of its own configuration.
func TestAStandbyComputesAsTheHomeShard(t *testing.T) {
	t.Parallel()
	c := startServers(t, plan{replicas: true, defaultLimits: true, config: "verify_rate: 0\ninvalidation: off",
		keyspaces: []string{`{ name: site, pattern: "site:{id:int}", table: sites, sharded: false, value: site, ttl: 10m }`},
		schema: `create table sites (id int primary key, site text);
			insert into sites select i, case i % 2 when 0 then 'north' else 'south' end from generate_series(1, 99999) i;
			alter table sites enable row level security, force row level security;
			create policy here on sites using (site = current_setting('app.site'))`,
	}, 1)
	c.admin(0, "grant pg_monitor to app")
	asApp := strings.NewReplacer("//ringside@", "//app@") // a superuser would bypass the policy
	entry := &c.Plan.Shards[0]
	entry.DSN, entry.Keys[0] = asApp.Replace(entry.DSN), asApp.Replace(entry.Keys[0])
	c.Plan.Catalog = entry.DSN
	c.configure(0, "app.site", "north")
	standby := connect(t, c.shards[0].Replica.DSN())
	for _, sql := range []string{"set app.site = ''", "alter system set app.site = 'south'", "select pg_reload_conf()"} {
		standby.exec(sql)
	}
	s, id := c.Add().MustStart(), 0
	rig.Eventually(t, func() error {
		id += 2
		s.Want("north", "GET", fmt.Sprint("site:", id))
		if got := s.Try("GET", fmt.Sprint("site:", id+1)); got == "south" {
			t.Fatal("the Redis port shows a row that the primary hides")
		}
		if s.Metric("ringside_shard_replica_loads_total", `outcome="served"`) < 3 {
			return fmt.Errorf("the standby answers no load: %s", s.Run("nodes"))
		}
		return nil
	})
}

// Guards P10 on servers that do not tell when they have read their configuration files.
func TestAReloadAtHomeIsFollowedWithoutItsTime(t *testing.T) {
	t.Parallel()
	c := managedServers(t, 2, "logical")
	c.withhold("42501", "pg_conf_load_time")
	c.Add().MustStart()
	app := connect(t, c.endpoint())
	for _, style := range []string{"sql_standard", "iso_8601"} {
		c.configure(0, "intervalstyle", style)
		app.await(style, "/* ringside: shard=s2 */ select current_setting('intervalstyle')")
	}
}
