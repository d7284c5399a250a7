package sql

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
)

const (
	readRow     = "select name, visits from users where id = {id}"
	readByKey   = "select name, visits from users where id = $1"
	visitRow    = "update users set visits = visits + 1 where id = {id}"
	visitByKey  = "update users set visits = visits + 1 where id = $1 returning visits"
	repeatRow   = "insert into users values ({id}, 'twice')"
	readTenRows = "select generate_series(1, 10) from users where id = {id}"
)

func TestSimpleQueries(t *testing.T) {
	likePostgres(t, []scenario{
		{name: "texts without a statement", run: func(p *play) {
			p.client().query("", ";", " ; ;", "-- ping", "/* ping */", "begin", "", "select 1 / 0", "", "rollback")
		}},
		{name: "several statements are one transaction", run: func(p *play) {
			p.client().query(visitRow+";"+readRow, visitRow+";"+repeatRow+";"+readRow, readRow,
				visitRow+"; commit;"+visitRow+"; select 1 / 0", readRow,
				visitRow+"; begin;"+visitRow, "rollback", readRow,
				visitRow+"; rollback;"+readRow, visitRow+"; savepoint s", readRow)
		}},
		{name: "a syntax error stops the statements before it", run: func(p *play) {
			p.client().query(visitRow+"; selec", visitRow+"; commit; selec", "begin; selec", "select 'open", readRow)
		}},
		{name: "transaction control out of place", run: func(p *play) {
			p.client().query("commit", "rollback", "savepoint s", "release s", "rollback to s", "commit and chain",
				"set local work_mem = '1MB'", "set transaction read only",
				"begin", "begin", "end", "start transaction", "release s", "commit",
				"begin", "rollback to s", "abort", "begin", "vacuum notes", "rollback", "begin", "discard all", "rollback")
		}},
		{name: "a failed transaction", run: func(p *play) {
			a := p.client()
			a.query("begin", "select 1 / 0", readRow, "set work_mem = '1MB'", "savepoint s", "begin", "commit")
			a.execute("begin", visitRow, repeatRow, readRow, "set work_mem = '1MB'", "commit", readRow)
		}},
		{name: "savepoints before the first key", run: func(p *play) {
			a := p.client()
			a.query("begin", "savepoint a", "savepoint b", "release b", "select 1 / 0", "rollback to a", visitRow,
				"savepoint c", visitRow, "rollback to c", "commit", readRow)
			a.query("begin", "savepoint a", visitRow, "rollback to a", readRow, "rollback to b", "rollback")
		}},
		{name: "transaction modes", run: func(p *play) {
			a := p.client()
			a.query("begin isolation level serializable", "show transaction_isolation", visitRow, "commit and chain",
				"show transaction_isolation", visitRow, "rollback and chain", "show transaction_isolation", "commit")
			a.query("begin", "set transaction isolation level repeatable read, read only", readRow, visitRow, "rollback")
			a.query("begin read only", readRow, "commit", "begin", readRow, "set transaction isolation level serializable")
			a.query("rollback", "set default_transaction_read_only = on", visitRow, readRow)
		}},
		{name: "a chain keeps its modes after an error", run: func(p *play) {
			const modes = "select current_setting('transaction_isolation'), current_setting('transaction_read_only')"
			a := p.client()
			a.query("begin isolation level repeatable read read only", "commit and chain", "select 1 / 0",
				"rollback and chain", modes, "select 1 / 0", "commit and chain", modes, readRow, "commit")
			a.execute("begin isolation level repeatable read", readRow, "commit and chain", visitRow, repeatRow,
				"rollback and chain", modes, visitRow, "commit", readRow)
			a.query("begin isolation level repeatable read", "select 1 / 0", "rollback and chain", modes, "rollback")
		}},
		{name: "an error at commit", run: func(p *play) {
			a := p.client()
			a.query("create table {name} (n int unique deferrable initially deferred)",
				"insert into {name} values (1), (1)", "begin", "insert into {name} values (1), (1)", "commit")
			a.execute("insert into {name} values (1), (1) returning n", "select count(*) from {name}")
		}},
		{name: "notices", run: func(p *play) {
			a, b := p.client(), p.client()
			const greet = "do $$ begin raise notice 'hello'; raise info 'world'; end $$"
			a.query(greet, "drop table if exists {name}", "set client_min_messages = error", greet)
			b.execute(greet, "commit")
		}},
		{name: "large messages", run: func(p *play) {
			a, long := p.client(), strings.Repeat("ring", 1<<18)
			a.query("select md5('"+long+"')", "select repeat(name, 500000) from users where id = {id}")
			a.ask(msgParse("", "select $1::text"), msgBind("", "", long), msgExecute("", 0))
			a.query("select generate_series(1, 30000) from users where id = {id}")
		}},
		{name: "queries sent without waiting", run: func(p *play) {
			a := p.client()
			texts := []string{visitRow, "begin", visitRow, repeatRow, "rollback", "select 1", readRow}
			var messages []pgproto3.FrontendMessage
			for _, sql := range texts {
				messages = append(messages, msgQuery(sql))
			}
			a.send(messages...)
			for range texts {
				a.until("Ready")
			}
		}},
	})
}

func TestPreparedStatements(t *testing.T) {
	likePostgres(t, []scenario{
		{name: "a name is the client's own in every session", run: func(p *play) {
			a, b := p.client(), p.client()
			a.ask(msgParse("s", readByKey), msgDescribe('S', "s"))
			b.ask(msgsRun("s", "{id}")...)
			b.ask(msgParse("s", visitByKey))
			for range 3 {
				a.ask(msgsRun("s", "{id}")...)
				b.ask(msgsRun("s", "{id}")...)
				p.shuffle()
				a.ask(msgDescribe('S', "s"))
			}
			a.ask(msgParse("s", "select 1"))
			a.ask(msgClose('S', "s"), msgClose('S', "never"), msgClose('P', "never"))
			a.ask(msgsRun("s", "{id}")...)
			b.ask(msgsRun("s", "{id}")...)
		}},
		{name: "one text with different types", run: func(p *play) {
			a, b := p.client(), p.client()
			a.ask(msgParse("s", "select $1", 23), msgParse("t", "select $1", 1082))
			b.ask(msgParse("s", "select $1", 16))
			a.ask(slices.Concat(msgsRun("s", "1"), msgsRun("t", "2024-01-01"))...)
			b.ask(msgsRun("s", "1")...)
		}},
		{name: "one text with different search paths", run: func(p *play) {
			a, b := p.client(), p.client("search_path=pg_catalog")
			a.ask(msgParse("s", readRow))
			a.ask(msgsRun("s")...)
			b.ask(msgParse("s", readRow))
		}},
		{name: "one text in different time zones", run: func(p *play) {
			for _, zone := range []string{"UTC", "Asia/Tokyo"} {
				a := p.client("timezone=" + zone)
				a.ask(msgParse("s", "select extract(epoch from timestamptz '2024-01-01 00:00')"))
				a.ask(msgsRun("s")...)
			}
		}},
		{name: "the unnamed statement outlasts a Sync", run: func(p *play) {
			a, b := p.client(), p.client()
			a.ask(msgParse("", readByKey), msgDescribe('S', ""))
			b.ask(msgsRun("", "{id}")...)
			b.execute("select 'of b'")
			a.ask(msgsRun("", "{id}")...)
			p.shuffle()
			a.ask(msgsRun("", "{id}")...)
			a.query("select 1")
			a.ask(msgsRun("", "{id}")...)
		}},
		{name: "DEALLOCATE ends only the client's own", run: func(p *play) {
			a, b := p.client(), p.client()
			for _, deallocate := range []string{"deallocate all", "deallocate s1", "deallocate prepare S1", "discard all"} {
				for _, client := range []*actor{a, b} {
					client.ask(msgClose('S', "s1"), msgClose('S', "s2"), msgParse("s1", readRow), msgParse("s2", "select 2"))
					client.ask(msgsRun("s1")...)
				}
				a.query(deallocate)
				for _, client := range []*actor{a, b} {
					client.ask(msgsRun("s1")...)
					client.ask(msgsRun("s2")...)
				}
			}
			a.execute("deallocate s1")
			b.execute("deallocate s1", "begin", "deallocate s2", "rollback", "deallocate s2")
		}},
		{name: "a new Parse sees a new column", run: func(p *play) {
			a, b := p.client(), p.client()
			a.query("create table {name} (n int)", "insert into {name} values (1)")
			a.ask(msgParse("s", "select * from {name}"), msgDescribe('S', "s"))
			for range fewSessionsLimit {
				a.ask(msgsRun("s")...)
				p.shuffle()
			}
			b.query("alter table {name} add m int")
			a.ask(msgsRun("s")...)
			a.ask(msgClose('S', "s"), msgParse("s", "select * from {name}"), msgDescribe('S', "s"))
			b.ask(msgParse("s", "select * from {name}"), msgDescribe('S', "s"))
			for range fewSessionsLimit {
				b.ask(msgsRun("s")...)
				a.ask(msgsRun("s")...)
				p.shuffle()
			}
		}},
		{name: "an old statement gets no rows of a new shape", run: func(p *play) {
			a := p.client()
			a.query("create table {name} (n int)", "insert into {name} values (1)")
			a.ask(msgParse("s", "select * from {name}"), msgDescribe('S', "s"))
			a.query("alter table {name} alter n type real")
			p.shuffle()
			a.ask(msgBind("", "s"), msgExecute("", 0))
		}},
		{name: "a failed Parse is not remembered", run: func(p *play) {
			a, b := p.client(), p.client()
			for _, sql := range []string{"selec 1", "select 1; select 2", "select * from {name}"} {
				for _, client := range []*actor{a, b, a} {
					client.ask(msgParse("s", sql), msgParse("skipped", "select 1"))
					client.ask(msgsRun("s")...)
					client.ask(msgsRun("skipped")...)
				}
			}
			a.query("create table {name} (n int)")
			b.ask(msgParse("s", "select * from {name}"), msgParse("skipped", "select 1"))
			b.ask(msgsRun("s")...)
		}},
		{name: "a statement outlasts the transaction that prepared it", run: func(p *play) {
			a := p.client()
			a.query("begin", visitRow)
			a.ask(msgParse("s", readByKey), msgParse("end", "rollback"))
			a.query("select 1 / 0")
			a.ask(msgParse("t", readByKey))
			a.ask(msgsRun("s", "{id}")...)
			a.ask(msgDescribe('S', "s"))
			a.ask(msgsRun("end")...)
			p.shuffle()
			a.ask(msgsRun("s", "{id}")...)
		}},
		{name: "a wrong Bind", run: func(p *play) {
			a := p.client()
			a.ask(msgParse("s", visitByKey))
			a.ask(msgsRun("s")...)
			a.ask(msgsRun("s", "{id}", "{id}")...)
			a.ask(msgsRun("s", "no number")...)
			a.ask(msgExecute("never", 0))
			a.ask(msgDescribe('P', "never"))
			a.ask(msgDescribe('S', "never"))
		}},
		{name: "PREPARE and EXECUTE", sessions: 2, run: func(p *play) {
			a, b := p.client(), p.client()
			a.query("prepare s (int) as select $1 + 1", "execute s (1)")
			b.query("execute s (1)")
			a.query("execute s (2)", "deallocate s", "execute s (3)")
		}},
	})
}

func TestPortalsAndPipelines(t *testing.T) {
	likePostgres(t, []scenario{
		{name: "Flush is answered", run: func(p *play) {
			a := p.client()
			a.send(msgFlush, msgParse("s", visitByKey), msgDescribe('S', "s"), msgFlush)
			a.until("Columns")
			a.send(msgBind("", "s", "{id}"), msgFlush)
			a.until("BindComplete")
			a.send(msgExecute("", 0), msgFlush)
			a.until("Complete")
			a.send(msgClose('S', "s"), msgFlush)
			a.until("CloseComplete")
			a.ask()
			a.ask()
			a.send(msgParse("", "selec"), msgFlush)
			a.until("Error")
			a.ask(msgsOnce(visitRow)...)
			p.shuffle()
		}},
		{name: "local settings last until Sync", run: func(p *play) {
			a := p.client()
			a.ask(msgsOnce("set local work_mem = '7MB'", readRow, "show work_mem")...)
			a.ask(msgsOnce("set transaction read only", visitRow)...)
			a.execute("show work_mem", "set local work_mem = '7MB'", "show work_mem", readRow)
		}},
		{name: "statements that wait for a shard are described", run: func(p *play) {
			a := p.client()
			for _, sql := range []string{"begin", "set local work_mem = '1MB'", "savepoint s", "", "commit"} {
				a.send(msgParse("", sql), msgDescribe('S', ""), msgFlush)
				a.until("NoData")
				a.ask(msgsRun("")...)
			}
			a.ask(msgsOnce("begin", visitRow)...)
			a.ask(msgsOnce("commit", readRow)...)
		}},
		{name: "all is skipped from an error to Sync", run: func(p *play) {
			a := p.client()
			a.ask(append(msgsOnce(visitRow, repeatRow, "commit", "set work_mem = '1MB'"), msgQuery(visitRow))...)
			a.query(readRow, "show work_mem")
			a.ask(append(msgsOnce("begin", repeatRow), msgQuery("rollback"))...)
			a.query("rollback")
			p.shuffle()
		}},
		{name: "a pipeline is one transaction", run: func(p *play) {
			a := p.client()
			a.ask(msgsOnce(readRow, visitRow, visitRow, readRow)...)
			a.ask(msgsOnce(visitRow, "select 1 / 0")...)
			a.ask(msgsOnce(visitRow, "commit", visitRow, repeatRow)...)
			a.ask(msgsOnce(visitRow, "begin", visitRow)...)
			a.execute("rollback", readRow)
			a.ask(msgsOnce("set work_mem = '7MB'", "select 1 / 0")...)
			a.query("show work_mem")
		}},
		{name: "a query ends a pipeline", run: func(p *play) {
			a := p.client()
			a.send(append(msgsOnce(visitRow), msgQuery(readRow+"; "+readRow))...)
			a.until("Ready")
			p.shuffle()
			// The endpoint commits at a Query of one statement too. PostgreSQL 18 leaves that transaction open.
			if version, _ := strconv.Atoi(a.w.ParameterStatuses["server_version"][:2]); version < 18 {
				a.send(append(msgsOnce(visitRow), msgQuery(readRow))...)
				a.until("Ready")
				p.shuffle()
			}
		}},
		{name: "several Syncs in one write", run: func(p *play) {
			a := p.client()
			var messages []pgproto3.FrontendMessage
			texts := []string{visitRow, repeatRow, "select 1", visitRow, "selec", readRow}
			for _, sql := range texts {
				messages = append(append(messages, msgsOnce(sql)...), msgSync)
			}
			a.send(messages...)
			for range texts {
				a.until("Ready")
			}
		}},
		{name: "named portals last until the transaction ends", run: func(p *play) {
			a, b := p.client(), p.client()
			a.ask(msgParse("s", readTenRows))
			p.shuffle()
			a.query("begin")
			a.ask(msgBind("p", "s"), msgBind("q", "s"), msgExecute("p", 4))
			a.ask(msgExecute("q", 1), msgDescribe('P', "p"), msgExecute("p", 4))
			a.query(visitRow, "fetch 2 from q")
			a.ask(msgExecute("p", 4), msgExecute("p", 4), msgClose('P', "p"), msgBind("p", "s"))
			a.query("commit")
			a.ask(msgExecute("q", 1))
			b.ask(msgExecute("q", 1))
		}},
		{name: "the unnamed portal is read in portions", run: func(p *play) {
			a := p.client()
			a.send(msgParse("", readTenRows), msgBind("", ""), msgExecute("", 3), msgFlush)
			a.until("PortalSuspended")
			a.ask(msgExecute("", 3))
			a.ask(msgExecute("", 3))
			a.query("begin")
			a.ask(msgParse("", readTenRows), msgBind("", ""), msgExecute("", 3))
			a.ask(msgExecute("", 0))
			a.query("commit")
		}},
		{name: "a write with a row limit", run: func(p *play) {
			a := p.client()
			a.ask(msgParse("", visitByKey), msgBind("", "", "{id}"), msgExecute("", 1))
			a.ask(msgParse("", "set work_mem = '1MB'"), msgBind("", ""), msgExecute("", 1))
			p.shuffle()
			a.query("show work_mem")
		}},
		{name: "a Bind alone changes nothing", run: func(p *play) {
			a := p.client()
			for _, sql := range []string{visitRow, "begin", "set work_mem = '1MB'"} {
				a.ask(msgParse("", sql), msgBind("", ""))
			}
			p.shuffle()
			a.query("show work_mem")
		}},
	})
}

func TestCopy(t *testing.T) {
	const create, copyIn = "create table {name} (n int primary key)", "copy {name} from stdin"
	likePostgres(t, []scenario{
		{name: "in and out", run: func(p *play) {
			a := p.client()
			a.query(create)
			a.send(msgQuery("select 1; " + copyIn + "; copy {name} to stdout"))
			a.until("CopyIn")
			a.send(msgCopyData("1\n2"), msgCopyData("3\n"), msgCopyDone)
			a.until("Ready")
			p.shuffle()
			a.execute("copy {name} to stdout", "copy ("+readRow+") to stdout")
		}},
		{name: "Sync and Flush during COPY are ignored", run: func(p *play) {
			a := p.client()
			a.query(create)
			a.send(append(msgsOnce(copyIn), msgSync)...)
			a.until("CopyIn")
			a.ask(msgCopyData("1\n"), msgSync, msgFlush, msgCopyData("2\n"), msgCopyDone)
			p.shuffle()
			a.send(msgQuery(copyIn))
			a.until("CopyIn")
			a.send(msgSync, msgCopyData("3\n"), msgCopyDone)
			a.until("Ready")
			p.shuffle()
			a.query("select count(*) from {name}")
		}},
		{name: "data after a failed COPY is ignored", run: func(p *play) {
			a := p.client()
			a.query(create)
			a.send(msgQuery(copyIn))
			a.until("CopyIn")
			a.send(msgCopyData("1\nbad\n"))
			a.until("Ready")
			a.send(msgCopyData("2\n"), msgCopyDone, &pgproto3.CopyFail{})
			p.shuffle()
			a.send(append(msgsOnce(copyIn), msgSync)...)
			a.until("CopyIn")
			a.send(msgCopyData("bad\n"), msgFlush)
			a.until("Error")
			a.ask(msgCopyData("3\n"), msgCopyDone)
			p.shuffle()
			a.query("select count(*) from {name}")
		}},
		{name: "data sent before the answer", run: func(p *play) {
			a := p.client()
			a.query(create)
			for _, sql := range []string{copyIn, copyIn, "copy {name} (nothing) from stdin"} {
				a.send(msgQuery(sql), msgCopyData("1\n"), msgCopyDone)
				a.until("Ready")
			}
			p.shuffle()
			a.query("select count(*) from {name}")
		}},
		{name: "the client gives up", run: func(p *play) {
			a := p.client()
			a.query(create, "begin")
			a.send(msgQuery(copyIn))
			a.until("CopyIn")
			a.send(msgCopyData("1\n"), &pgproto3.CopyFail{Message: "no more"})
			a.until("Ready")
			a.query("commit", "select count(*) from {name}")
			p.shuffle()
		}},
	})
}
