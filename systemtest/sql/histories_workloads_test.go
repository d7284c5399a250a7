package sql

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
)

// A historyWorkload has no deadlock and no serialization failure on one server, so each error fails it.
type historyWorkload struct {
	name  string
	round func(*history)
	reads workloadReads
}

// workloadReads says whether a workload runs with consistent_reads.
type workloadReads int

const (
	readsByDefault workloadReads = iota // with it, and in the soak also without it
	readsBothWays
	readsConsistently // its invariants need the setting
)

func workloadsOf(kinds ...workloadReads) []historyWorkload {
	isOther := func(w historyWorkload) bool { return !slices.Contains(kinds, w.reads) }
	return slices.DeleteFunc(slices.Clone(historyWorkloads), isOther)
}

var historyWorkloads = []historyWorkload{
	{name: "row lock", round: incrementUnder((*seededClient).sendEach, lockingReads...), reads: readsBothWays},
	{name: "advisory lock", round: incrementUnder((*seededClient).sendEach, advisoryLockSQL)},
	{name: "write as lock", round: incrementUnder((*seededClient).sendEach, lockingWrites...)},
	{name: "pipelined lock", round: incrementUnder((*seededClient).send,
		slices.Concat(lockingReads, lockingWrites, []string{advisoryLockSQL, "lock table notes"})...)},
	{name: "queue", round: passJobs(claimInTransaction), reads: readsBothWays},
	{name: "queue in autocommit", round: passJobs(claimInAutocommit), reads: readsConsistently},
	{name: "counted children", round: countChildren},
	{name: "childless parent", round: deleteChildlessParent},
	{name: "cascade", round: cascadeBesideInserts},
	{name: "multi-row update", round: updateSameRows},
	{name: "staged update", round: updateBySubquery},
	{name: "transfers", round: transferAmongLocked},
	{name: "repeatable read", round: readBesideIncrements(readOneSnapshot)},
	{name: "read committed", round: readBesideIncrements(readLatest), reads: readsBothWays},
}

const (
	advisoryLockSQL = "select pg_advisory_xact_lock(@grp)"
	incrementByKeys = "update @table set n = n + 1 where @keys"
	readByKeys      = "select n from @table where @keys"
	readScattered   = "select n from @table where @scattered"
	countScattered  = "select count(*) from @table where @scattered"
)

var (
	lockingReads = []string{
		readByKeys + " for update", readByKeys + " for no key update", readScattered + " for update",
	}
	lockingWrites = []string{
		incrementByKeys, "update @table set n = n + 1 where @scattered",
		"insert into @table as t values (@grp, @grp, 0) on conflict (id) do update set n = t.n + 1",
	}
)

// A spreadCounter is one number that each writer stores in rows on several shards, and in a row of any table.
type spreadCounter struct{ sharded, other rowGroup }

func (h *history) planCounter() spreadCounter {
	return spreadCounter{h.planRows(2+h.random.IntN(2), historySharded...), h.planRows(1, historyTables...)}
}

// readSQL draws a query of one or several of the rows.
func (s spreadCounter) readSQL(r *rand.Rand) string {
	one := s.sharded.only(pick(r, s.sharded.ids...))
	return pick(r,
		one.sql(readByKeys), one.sql(readByKeys), s.other.sql(readByKeys),
		s.sharded.sql(readByKeys), s.sharded.sql(readScattered),
		s.sharded.sql("select min(n), max(n) from @table where @scattered"),
		// This reads a copy, if the other table is a reference table.
		one.sql("select a.n, b.n from @table a, "+s.other.table+" b where a.@keys")+s.other.sql(" and b.@keys"))
}

func (s spreadCounter) want(h *history, n int) {
	h.want("no update is lost", n, s.sharded.sql(readScattered))
	h.want("no update is lost", n, s.other.sql(readByKeys))
}

// incrementUnder has each client take a lock, read a counter, and store the next number.
func incrementUnder(send func(*seededClient, ...string) string, locks ...string) func(*history) {
	return func(h *history) {
		guard, counter := h.planRows(1, historyTables...), h.planCounter()
		h.insert(guard, counter.sharded, counter.other)
		lock := guard.sql(pick(h.random, locks...))
		commits := h.inTurns(func(c *seededClient) {
			rows := send(c, "begin", lock, counter.readSQL(c.random))
			n := c.sameNumber(rows, "a lock's holder sees all of the previous holder's commit")
			store := fmt.Sprintf("update @table set n = %d where @keys", n+1)
			send(c, counter.sharded.sql(store), counter.other.sql(store))
			h.commit(c)
		})
		counter.want(h, commits)
	}
}

// A jobClaim removes a job, if it finds one, and calls work with the job's n.
type jobClaim func(c *seededClient, jobs rowGroup, work func(n int64))

const nextJob = " from @table where @scattered order by id limit 1 for update skip locked"

func claimInTransaction(c *seededClient, jobs rowGroup, work func(int64)) {
	if job := c.sendEach("begin", jobs.sql("select id, n"+nextJob)); job != "" {
		columns := c.numbers(job)
		work(columns[1])
		c.send(jobs.only(columns[0]).sql("delete from @table where @keys"))
	}
	c.send("commit")
}

func claimInAutocommit(c *seededClient, jobs rowGroup, work func(int64)) {
	if job := c.send(jobs.sql("delete from @table where id = (select id" + nextJob + ") returning n")); job != "" {
		work(c.numbers(job)[0])
	}
}

// passJobs has producers commit each job together with the row that it names, while workers claim the jobs.
func passJobs(claim jobClaim) func(*history) {
	return func(h *history) {
		// A round uses each sharded table, so that each kind of cache meets each delay.
		var subjects []rowGroup
		for i := range int(h.writes()) {
			tables := historyTables
			if i < len(historySharded) {
				tables = historySharded[i : i+1]
			}
			subjects = append(subjects, h.planRows(1, tables...))
		}
		jobs := h.planRows(len(subjects), slices.Concat(historyHome, historySharded)...)
		var produced, done atomic.Int64
		h.writeAndPoll(func(c *seededClient) {
			i := produced.Add(1) - 1
			row := subjects[i]
			c.sendEach(row.sql(readByKeys), row.sql(readByKeys)) // the cache may now have the row's absence
			c.sendEach("begin", row.insertSQL(0, row.ids...), jobs.insertSQL(i, jobs.ids[i]))
			h.commit(c)
		}, func(c *seededClient) {
			claim(c, jobs, func(i int64) {
				runs := c.send(subjects[i].sql(readByKeys))
				c.require(runs != "", "a worker finds the row that was committed with its job")
				c.send(subjects[i].sql(incrementByKeys))
				done.Add(1)
			})
		}, func() bool { return done.Load() >= h.writes() })
		h.want("no job is left", 0, jobs.sql(countScattered))
		for _, row := range subjects {
			h.want("each job runs once", 1, row.sql(readByKeys))
		}
	}
}

// countChildren keeps the number of a parent's children, which are on all shards, in the parent.
func countChildren(h *history) {
	parent, children := h.planRows(1, historyTables...), h.planRows(int(h.writes()), historySharded...)
	h.insert(parent)
	var added atomic.Int64
	commits := h.inTurns(func(c *seededClient) {
		recorded := c.sendEach("begin", parent.sql(pick(c.random, lockingReads...)))
		c.require(c.send(children.sql(countScattered)) == recorded, "a locked parent has the children that it counts")
		c.sendEach(children.insertSQL(0, children.ids[added.Add(1)-1]), parent.sql(incrementByKeys))
		h.commit(c)
	})
	h.want("the parent counts each child", commits, parent.sql(readByKeys))
	h.want("no child is lost", commits, children.sql(countScattered))
}

// planFamily inserts a row of a reference table, and plans n rows of a sharded one with a foreign key to it.
func (h *history) planFamily(n int) (parent, children rowGroup) {
	parent, children = h.planRows(1, "parents"), h.planRows(n, "children")
	children.grp = parent.grp
	h.insert(parent)
	return parent, children
}

// insertUnlessOrphan reports whether the children are inserted. Their parent may be gone.
func insertUnlessOrphan(c *seededClient, children rowGroup, ids ...int64) bool {
	c.send(children.insertSQL(0, ids...))
	if sqlState(c.err) == "23503" {
		c.err = nil
		return false
	}
	return c.err == nil
}

// deleteChildlessParent has one client lock a parent and delete it unless it has children, while the others add some.
func deleteChildlessParent(h *history) {
	parent, children := h.planFamily(historyClients - 1)
	counted, insertsWait := make(chan struct{}), h.random.IntN(2) == 0
	var inserted atomic.Int64
	h.concurrently(func(c *seededClient) {
		if c.index > 0 {
			if insertsWait {
				<-counted
			}
			if insertUnlessOrphan(c, children, children.ids[c.index-1]) {
				inserted.Add(1)
			}
			return
		}
		count := c.sendEach("begin", parent.sql(readByKeys+" for update"), children.sql(countScattered))
		close(counted)
		if count == "0" {
			c.send(parent.sql("delete from @table where @keys"))
		}
		h.commit(c)
	})
	h.want("a locked parent gets no child", int(inserted.Load()), children.sql(countScattered))
}

// cascadeBesideInserts has one client delete a parent, while each other inserts children on all shards.
func cascadeBesideInserts(h *history) {
	parent, children := h.planFamily(historyClients * historyShards)
	h.concurrently(func(c *seededClient) {
		if c.index == 0 {
			c.send(parent.sql("delete from @table where @keys"))
			return
		}
		insertUnlessOrphan(c, children, children.ids[c.index*historyShards:][:historyShards]...)
	})
	h.want("no child outlives its parent", 0, children.sql(countScattered))
}

// updateSameRows has all clients update the same rows by one statement.
func updateSameRows(h *history) {
	rows := h.planRows(historyShards, historySharded...)
	h.insert(rows)
	commits := h.inTurns(func(c *seededClient) {
		if c.random.IntN(2) == 0 {
			c.send("begin")
			defer h.commit(c)
		}
		update := "update @table set n = n + 1 where " + pick(c.random, "@keys", "@scattered") + " returning n"
		c.sameNumber(c.send(rows.sql(update)), "updates of the same rows take turns")
	})
	h.want("no update is lost", commits, rows.sql(readScattered))
}

// updateBySubquery has all clients change a column that their subquery of other shards uses. The statement is not the
// first of its transaction, so the sidecar cannot simply begin again.
func updateBySubquery(h *history) {
	row, bounds := h.planRows(1, historySharded...), h.planRows(historyShards, historySharded...)
	own := h.planRows(historyClients, historyTables...)
	h.insert(row, bounds, own)
	update := row.sql("update @table t set n = n + 1 where @keys and ") +
		bounds.sql("exists (select from @table b where b.@scattered and b.n <= t.n)")
	commits := h.inTurns(func(c *seededClient) {
		c.sendEach("begin", own.only(own.ids[c.index]).sql(incrementByKeys), update)
		h.commit(c)
	})
	h.want("no update is lost", commits, row.sql(readByKeys))
	h.want("an earlier statement counts once", h.turns, own.sql(readScattered))
}

// transferAmongLocked has each client lock two accounts in the order of their ids, and store new balances.
func transferAmongLocked(h *history) {
	accounts := h.planRows(4, slices.Concat(historySharded, historyTables)...)
	h.insert(accounts)
	slices.Sort(accounts.ids)
	h.inTurns(func(c *seededClient) {
		chosen := c.random.Perm(len(accounts.ids))[:2]
		pair := accounts
		pair.ids = []int64{accounts.ids[slices.Min(chosen)], accounts.ids[slices.Max(chosen)]}
		amount := 1 + c.random.Int64N(1000)
		for i, balance := range c.numbers(c.sendEach("begin", pair.sql(readByKeys+" order by id for update"))) {
			c.send(pair.only(pair.ids[i]).sql(fmt.Sprintf("update @table set n = %d where @keys", balance+amount)))
			amount = -amount
		}
		h.commit(c)
	})
	h.want("transfers keep the sum", 0, accounts.sql("select sum(n) from @table where @scattered"))
}

// A counterReader reads a counter of which so many increments were acknowledged before.
type counterReader func(h *history, c *seededClient, counter spreadCounter, acknowledged int64)

func readBesideIncrements(read counterReader) func(*history) {
	return func(h *history) {
		counter := h.planCounter()
		h.insert(counter.sharded, counter.other)
		var commits atomic.Int64
		h.writeAndPoll(func(c *seededClient) {
			c.sendEach("begin", counter.other.sql(incrementByKeys), counter.sharded.sql(incrementByKeys))
			h.commit(c)
			if c.err == nil {
				commits.Add(1)
			}
		}, func(c *seededClient) {
			read(h, c, counter, commits.Load())
		}, func() bool { return commits.Load() == h.writes() })
		counter.want(h, int(h.writes()))
	}
}

func readOneSnapshot(_ *history, c *seededClient, counter spreadCounter, acknowledged int64) {
	const invariant = "a transaction above READ COMMITTED has one snapshot"
	c.send(pick(c.random,
		[]string{"begin isolation level repeatable read"},
		[]string{"begin isolation level serializable"},
		[]string{"begin", "set transaction isolation level repeatable read"})...)
	first := c.sameNumber(c.send(counter.readSQL(c.random)), invariant)
	c.require(first >= acknowledged, "a snapshot has each acknowledged commit")
	for range 3 {
		c.require(c.sameNumber(c.send(counter.readSQL(c.random)), invariant) == first, invariant)
	}
	c.send("commit")
}

func readLatest(h *history, c *seededClient, counter spreadCounter, acknowledged int64) {
	if c.random.IntN(4) == 0 {
		c.send("begin")
		defer c.send("commit")
	}
	var seen int64
	for range 8 {
		rows := c.send(counter.readSQL(c.random))
		c.require(slices.Min(c.numbers(rows)) >= acknowledged, "a read sees each acknowledged commit")
		if h.consistent {
			n := c.sameNumber(rows, "no statement sees half of a transaction")
			c.require(n >= seen, "what one statement has seen, later ones see whole")
			seen = n
		}
	}
}
