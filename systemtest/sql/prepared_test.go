package sql

import "testing"

func TestASharedStatementActsAsTheClientsOwn(t *testing.T) {
	const literals = "select extract(epoch from timestamptz '01/02/2024 00:00'), '{null}'::text[], " +
		"current_setting('timezone') from users where id = {id}"
	// bothRun has two clients run their statements in each session.
	bothRun := func(p *play, a, b *actor, values ...string) {
		for range fewSessionsLimit {
			p.shuffle()
			a.ask(msgsRun("s", values...)...)
			b.ask(msgsRun("s", values...)...)
		}
	}
	likePostgres(t, []scenario{
		{name: "the types of parameters after DDL", run: func(p *play) {
			a, b := p.twins()
			a.query("create table {name} (v varchar, n int)")
			a.ask(msgParse("s", "insert into {name} values ($1, $2)"))
			b.query("alter table {name} alter v type text, alter n type bigint")
			b.ask(msgParse("s", "insert into {name} values ($1, $2)"))
			bothRun(p, a, b, "x", "1")
			bothRun(p, a, b, "x", "5000000000")
			a.ask(msgDescribe('S', "s"))
		}},
		{name: "a table that shadows another", run: func(p *play) {
			a, b := p.twins()
			parse := msgParse("s", "select count(*) from {name}")
			b.query("create schema {name}", "create table public.{name} as select 1")
			a.query("set search_path = {name}, public")
			b.query("set search_path = {name}, public")
			a.ask(parse)
			for range fewSessionsLimit {
				p.shuffle()
				a.ask(msgsRun("s")...)
			}
			b.query("create table {name}.{name} ()")
			b.ask(parse)
			for range fewSessionsLimit {
				p.shuffle()
				b.ask(msgsRun("s")...)
			}
			b.query("drop schema {name} cascade")
		}},
		{name: "the clock", run: func(p *play) {
			a, b := p.twins()
			parse := msgParse("s", "select timestamptz 'now' >= at from {name}")
			b.query("create table {name} as select now() at")
			for range fewSessionsLimit {
				p.shuffle()
				a.ask(msgClose('S', "s"), parse)
			}
			b.query("update {name} set at = now()")
			a.ask(msgClose('S', "s"), parse)
			p.shuffle()
			a.ask(msgsRun("s")...)
		}},
		{name: "SET after Parse", run: func(p *play) {
			a, b := p.twins()
			a.ask(msgParse("s", literals))
			b.ask(msgParse("s", literals))
			a.query("set time zone 'Asia/Tokyo'", "set datestyle = dmy", "set array_nulls = off")
			bothRun(p, a, b)
		}},
		{name: "SET LOCAL before Parse", run: func(p *play) {
			a, b := p.twins()
			b.ask(msgParse("s", literals))
			a.query("begin", "set local time zone 'Asia/Tokyo'", "set local array_nulls = off")
			a.ask(msgParse("s", literals))
			a.query("commit")
			bothRun(p, a, b)
		}},
		{name: "set_config in the pipeline", run: func(p *play) {
			a, b := p.twins()
			a.ask(msgParse("s", literals))
			b.ask(msgParse("s", literals))
			p.shuffle()
			a.ask(append(msgsOnce("select set_config('datestyle', 'dmy', true)"), msgsRun("s")...)...)
			bothRun(p, a, b)
		}},
	})
}
