package sql

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/rig"
)

const things = `
create table things (id bigint primary key, n int, label text, other_label text, rank int);
create view some_things as select id, n from things where id < 8;
create schema alt;
create table alt.things (id bigint, n int, label text, rank int);
create table steps (n int);
create function plus(int) returns int language sql immutable as 'select $1 + 1';
grant usage on schema alt to other;
grant select on things, some_things, alt.things, steps to other`

// Promise P10. A kept plan runs before any server has confirmed it, and the sidecar's schema may be a second old.
func TestAKeptPlanFollowsWhatHappensBetweenTwoRuns(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		sidecars: 2, shards: 2, schema: things, sharded: map[string]string{"things": "id"}, config: "invalidation: off",
	})
	single, own := createSingleServer(c, "single"), connect(t, c.endpoint())
	single.exec(things)
	for _, to := range []*client{single, own} {
		to.exec("insert into things select i, i * i, 'a' || i, 'b' || i, 21 - i from generate_series(1, 20) i")
		to.exec("insert into alt.things values (1, 2, 'alt', 3); insert into steps values (100)")
	}
	ways := map[string][]*client{
		"the same sidecar": {own},
		"another sidecar":  {connect(t, dsn(c.Sidecars[1].Postgres, "app", "app"))},
		"each shard":       {connect(t, c.direct(0, "app")), connect(t, c.direct(1, "app"))},
	}
	const swap = "alter table things rename label to x; alter table things rename other_label to label;" +
		"alter table things rename x to other_label"
	const plain = "create or replace function plus(int) returns int language sql immutable as 'select $1 + 1'"
	for _, m := range []struct{ query, change, undo string }{
		{"select * from things order by id limit 3", "alter table things add more int default 7", "alter table things drop more"},
		{"select * from things order by id limit 3", swap, swap},
		{"select id from things order by rank limit 5",
			"alter table things alter rank type text", "alter table things alter rank type int using rank::int"},
		{"select id from things order by case when id % 2 = 0 then upper(label) else label end limit 5",
			`alter table things alter label type text collate "en-x-icu"`, "alter table things alter label type text"},
		{"select max(label) from things",
			"alter table things alter label type varchar(9)[] using array[label]",
			"alter table things alter label type text using label[1]"},
		{"select avg(rank)::text from things",
			"alter table things alter rank type float8", "alter table things alter rank type int"},
		{"select count(*) from things where rank > 3",
			"alter table things rename rank to place", "alter table things rename place to rank"},
		{"select sum(n) from some_things", "create or replace view some_things as select id, n from things where id > 8",
			"create or replace view some_things as select id, n from things where id < 8"},
		{"select id, plus(n) from things order by 1",
			"create or replace function plus(int) returns int language sql stable as 'select $1 + n from steps'", plain},
		{"select plus(n) from things order by 1",
			"drop function plus; create aggregate plus(int) (sfunc = int4pl, stype = int)", "drop aggregate plus(int);" + plain},
		{"select count(*) from things", "revoke select on things from other", "grant select on things to other"},
		{"select count(*) from some_things", "revoke select on some_things from other", "grant select on some_things to other"},
	} {
		for way, clients := range ways {
			for _, form := range []string{"simple", "named", "in a transaction"} {
				if !rig.Size(way == "each shard" || form == "simple", true) {
					continue
				}
				r := newRerun(c, m.query, form)
				r.compare("at first")
				r.compare("again")
				for _, sql := range []string{m.change, m.undo} {
					for _, to := range append([]*client{single}, clients...) {
						to.exec(sql)
					}
					r.compare(fmt.Sprintf("after %q on %s", sql, way))
				}
				r.close()
			}
		}
	}
	for _, form := range []string{"simple", "named", "in a transaction"} {
		r := newRerun(c, "select count(*) from things", form)
		for _, path := range []string{"public", "public", "alt, public", "public"} {
			r.both(msgQuery("set search_path = " + path))
			r.compare("under the search path " + path)
		}
		r.close()
	}

	// The attempt by the outdated plan must commit nothing, or its repetition would write again.
	const visits = "select plus(n) from things"
	own.exec(visits)
	own.exec(visits)
	for _, shard := range ways["each shard"] {
		shard.exec(`create or replace function plus(int) returns int language sql
			as 'insert into steps values (0) returning n'`)
	}
	own.exec(visits)
	for i, want := range []string{"20", "0"} {
		if got := ways["each shard"][i].exec("select count(*) from steps where n = 0"); got != want {
			t.Errorf("the function has written %s rows on shard %d, want %s", got, i+1, want)
		}
	}
}

// A rerun sends one query again and again, as the role other, to the endpoint and to the single server.
type rerun struct {
	endpoint, single *wire
	query, form      string
}

func newRerun(c *cluster, query, form string) *rerun {
	r := &rerun{
		endpoint: dial(c, dsn(c.First().Postgres, "other", "app")), query: query, form: form,
		single: dial(c, dsn(fmt.Sprintf("127.0.0.1:%d", c.shards[0].Port()), "other", "single")),
	}
	if form == "named" {
		r.both(msgParse("s", query), &pgproto3.Sync{})
	}
	return r
}

func (r *rerun) both(messages ...pgproto3.FrontendMessage) error {
	return differ("the answer", r.endpoint.ask(messages...), r.single.ask(messages...))
}

func (r *rerun) compare(when string) {
	t := r.endpoint.t
	t.Helper()
	var err error
	switch r.form {
	case "simple":
		err = r.both(msgQuery(r.query))
	case "named":
		err = r.both(msgBind("", "s"), msgExecute("", 0), &pgproto3.Sync{})
	default: // the batch cannot be repeated, since the transaction has used a shard
		rig.Must(t, r.both(msgQuery("begin; select from alt.things")))
		err = r.both(msgQuery(r.query))
		rig.Must(t, r.both(msgQuery("commit")))
	}
	if err != nil {
		t.Errorf("%s (%s), %s: %v", r.query, r.form, when, err)
	}
}

func (r *rerun) close() {
	r.endpoint.drop()
	r.single.drop()
}
