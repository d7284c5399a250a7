package sql

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/failpoint"
	"ringside/internal/realpg"
	"ringside/internal/testtier"
	"ringside/shard"
)

const movingAccounts = 2000

// movingBank has two shards, of which the first is the source of its moves and has the catalog.
type movingBank struct{ *bank }

func openMovingBank(t *testing.T) movingBank {
	dir := t.TempDir()
	c := start(t, plan{
		shards: 2, defaultLimits: true, sharded: map[string]string{"accounts": "id", "entries": "account"},
		settings: map[string]string{"wal_sender_timeout": "0"},
		schema: `create table accounts (id bigint primary key, balance bigint not null default 100);
create table entries (id bigserial, account bigint, primary key (account, id))`,
	})
	b := movingBank{&bank{cluster: c, bankState: &bankState{dir: dir}}}
	for i := range c.shards {
		b.admin(i, fmt.Sprintf(`insert into accounts select i from generate_series(1, %d) i
where (select state from ringside.ownership where vnode = ringside.vnode(i::text)) = 'owned'`, movingAccounts))
	}
	must(t, c.first().Stop())
	c.first().Binary = failingProgram(t)
	b.launch(c.first())
	return b
}

func (b movingBank) holdBefore(step shard.MoveStep) {
	b.order(b.first(), points{failpoint.BeforeMove(step.String()): holds})
}

func (b movingBank) awaitHeldBefore(step shard.MoveStep) {
	b.Helper()
	b.awaitHeld(b.first(), failpoint.BeforeMove(step.String()))
}

// awaitMove returns how the last move has ended.
func (b movingBank) awaitMove() string {
	b.Helper()
	journal := connect(b, b.direct(0, "postgres"))
	defer journal.close()
	journal.await("0", `select count(*) from ringside.move_part where state in ('waiting', 'running')`)
	return journal.exec(`select state || why from ringside.move_part order by id desc limit 1`)
}

func (b movingBank) wantAllMoney() {
	b.Helper()
	c := connect(b, b.endpoint())
	defer c.close()
	var got string
	eventually(b, func() (err error) { // only an error is tried again
		got, err = c.try(`select count(*), sum(balance) from accounts`)
		return err
	})
	must(b, differ("the accounts", got, fmt.Sprintf("%d|%d", movingAccounts, 100*movingAccounts)))
	b.first().mustRun("move", "verify")
}

// trade makes transfers among the accounts, each with an entry. stop returns the ids of the acknowledged entries.
func (b movingBank) trade(accounts []string) (stop func() []string) {
	ctx, cancel := context.WithCancel(b.Context())
	var clients sync.WaitGroup
	var mu sync.Mutex
	var ids []string
	for range 2 {
		clients.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
				conn, err := pgx.Connect(ctx, b.endpoint()+"&default_query_exec_mode=simple_protocol")
				for ; err == nil; time.Sleep(50 * time.Millisecond) {
					var id string
					first := rand.N(len(accounts) - 1) // locks are taken in one order
					second := first + 1 + rand.N(len(accounts)-first-1)
					if id, err = transferWithEntry(ctx, conn, accounts[first], accounts[second]); err != nil {
						_ = conn.Close(ctx) // a failover ends sessions
						break
					}
					mu.Lock()
					ids = append(ids, id)
					mu.Unlock()
				}
			}
		})
	}
	b.Cleanup(clients.Wait)
	return func() []string { cancel(); clients.Wait(); return ids }
}

func transferWithEntry(ctx context.Context, conn *pgx.Conn, from, to string) (id string, err error) {
	err = pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		for _, change := range []string{"- 1 where id = " + from, "+ 1 where id = " + to} {
			if _, err := tx.Exec(ctx, `update accounts set balance = balance `+change); err != nil {
				return err
			}
		}
		return tx.QueryRow(ctx, `insert into entries (account) values (`+to+`) returning id`).Scan(&id)
	})
	return id, err
}

// Promises P4 and P11 through failovers during a move.
func TestFailoversDuringAMove(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	opened := openMovingBank(t)
	in := func(t *testing.T) movingBank {
		return movingBank{&bank{cluster: opened.servers.handle(t), bankState: opened.bankState}}
	}
	t.Run("asynchronous", func(t *testing.T) { in(t).loseTheCommit() })
	t.Run("synchronous", func(t *testing.T) { in(t).failOverAtEachStep() })
}

// loseTheCommit promotes a standby of the destination that has stalled just before the commit.
func (b movingBank) loseTheCommit() {
	pair := b.standbyOf(1, realpg.Asynchronous)
	b.holdBefore(shard.MoveCommit)
	b.first().mustRun("move", "start", "--vnodes", "0-1999", "--to", "s2")
	b.awaitHeldBefore(shard.MoveCommit)
	pair.Stall()
	b.order(b.first(), nil)
	b.awaitOutput("of shard s2 is", "move", "status")
	pair.Failover()
	b.awaitShardServed(1)
	if out := b.awaitOutput("ringside move verify --repair", "status"); out.code == 0 {
		b.Errorf("status exits 0:\n%s", out.stdout)
	}
	b.awaitOutput("ownership_broken", "status", "--json")
	b.Log(b.first().mustRun("move", "verify", "--repair"))
	must(b, differ("the move", b.awaitMove(), "cancelled"))
	b.wantAllMoney()
	eventually(b, func() error {
		status := b.first().run("status", "--json").stdout
		return differ(status, fmt.Sprint(strings.Contains(status, "ownership_broken")), "false")
	})
}

func (b movingBank) awaitOutput(text string, command ...string) (out outcome) {
	b.Helper()
	eventually(b, func() error {
		if out = b.first().run(command...); !strings.Contains(strings.Join(strings.Fields(out.stdout), " "), text) {
			return fmt.Errorf("%v does not say %q:\n%s%s", command, text, out.stdout, out.stderr)
		}
		return nil
	})
	return out
}

// failOverAtEachStep stalls the synchronous standby of the server that a step changes, lets the step begin, and
// promotes that standby.
func (b movingBank) failOverAtEachStep() {
	const source, destination = 0, 1
	steps := []struct {
		shard.MoveStep
		server int
	}{
		{shard.MoveClaimTo, destination}, {shard.MoveClaimFrom, source}, {shard.MoveExpect, destination},
		{shard.MoveEnlist, source}, {shard.MoveCapture, source}, {shard.MoveCopy, destination},
		{shard.MoveCompare, destination}, {shard.MoveHold, destination}, {shard.MoveFreeze, source},
		{shard.MoveSettle, destination}, {shard.MoveClose, source}, {shard.MoveCommit, destination},
		{shard.MoveGive, source}, {shard.MovePublish, source}, {shard.MoveRelease, source},
		{shard.MoveClean, source}, {shard.MoveForget, destination}, {MoveStep: shard.MoveDone},
	}
	// A quarter of these accounts moves.
	stop := b.trade(strings.Fields(b.admin(source, fmt.Sprintf(
		`select i from generate_series(1, %d) i where ringside.vnode(i::text) < 4000`, movingAccounts))))
	b.holdBefore(steps[0].MoveStep)
	b.first().mustRun("move", "start", "--vnodes", "0-1999", "--to", "s2")
	for i, step := range steps[:len(steps)-1] {
		pair := b.standbyOf(step.server, realpg.Synchronous)
		b.awaitHeldBefore(step.MoveStep)
		pair.Stall()
		b.holdBefore(steps[i+1].MoveStep)
		// The driver may not get as far as its commit, behind a client that waits for the standby.
		server := connect(b, b.direct(step.server, "postgres"))
		server.await("t", `select exists (select from pg_stat_activity where wait_event = 'SyncRep'
	and (application_name like 'ringside mover%' or now() - query_start > '500ms'))`)
		server.close()
		pair.Failover()
		b.awaitShardServed(step.server)
		b.Logf("failed over at step %q", step.MoveStep)
	}
	b.order(b.first(), nil)
	must(b, differ("the move", b.awaitMove(), "done"))
	b.wantEntries(stop())
	b.wantAllMoney()
}

func (b movingBank) wantEntries(acknowledged []string) {
	b.Helper()
	stored := map[string]bool{}
	for i := range b.shards {
		server := connect(b, b.direct(i, "postgres"))
		server.await("0", `select count(*) from pg_prepared_xacts`)
		for id := range strings.FieldsSeq(server.exec(`select id from entries`)) {
			if stored[id] {
				b.Errorf("two entries have id %s", id)
			}
			stored[id] = true
		}
	}
	for _, id := range acknowledged {
		if !stored[id] {
			b.Errorf("entry %s is lost, or its id was given twice", id)
		}
		delete(stored, id)
	}
	if b.Logf("%d transfers were acknowledged", len(acknowledged)); len(acknowledged) == 0 {
		b.Fail()
	}
}
