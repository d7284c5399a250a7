package sql

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/failpoint"
	"ringside/internal/local/realpg"
	"ringside/internal/rig"
	"ringside/shard"
)

const movingAccounts = 2000

// movingBank has two shards, of which the first is the source of its moves and has the catalog.
type movingBank struct{ *bank }

func openMovingBank(t *testing.T) movingBank {
	c := start(t, plan{
		shards: 2, defaultLimits: true, sharded: map[string]string{"accounts": "id", "entries": "account"},
		settings: map[string]string{"wal_sender_timeout": "0"},
		schema: `create table accounts (id bigint primary key, balance bigint not null default 100);
create table entries (id bigserial, account bigint, amount int, primary key (account, id))`,
	})
	b := movingBank{&bank{cluster: c, bankState: &bankState{}}}
	for i := range c.shards {
		b.admin(i, fmt.Sprintf(`insert into accounts select i from generate_series(1, %d) i
where (select state from ringside.ownership where vnode = ringside.vnode(i::text)) = 'owned'`, movingAccounts))
	}
	c.First().MustStop()
	c.First().Binary = rig.FailingProgram(t)
	b.launch(c.First())
	return b
}

func (b movingBank) holdBefore(step shard.MoveStep) {
	b.order(b.First(), points{failpoint.BeforeMove(step.String()): holds})
}

func (b movingBank) awaitHeldBefore(step shard.MoveStep) {
	b.Helper()
	b.awaitHeld(b.First(), failpoint.BeforeMove(step.String()))
}

// awaitMove returns how the last move has ended.
func (b movingBank) awaitMove() string {
	b.Helper()
	journal := connect(b, b.direct(0, "postgres"))
	defer journal.close()
	journal.await("0", `select count(*) from ringside.move_part where state in ('waiting', 'running')`)
	return journal.exec(`select state || why from ringside.move_part order by id desc limit 1`)
}

// wantAccounts fails unless all accounts are there, each with the balance that its entries explain. It returns the sum.
func (b movingBank) wantAccounts() (sum string) {
	b.Helper()
	c := connect(b, b.endpoint())
	defer c.close()
	count, sum, _ := strings.Cut(c.exec(`select count(*), sum(balance) from accounts`), "|")
	rig.Must(b, differ("the accounts", count, fmt.Sprint(movingAccounts)))
	for i := range b.shards {
		rig.Must(b, differ("the accounts that differ from their entries", b.admin(i, `select id from accounts a
where balance <> 100 + (select coalesce(sum(amount), 0) from entries where account = a.id)`), ""))
	}
	b.First().MustRun("move", "verify")
	return sum
}

// trading is clients that make transfers, each with an entry for both accounts.
type trading struct {
	stop func()
	mu   sync.Mutex
	ids  []string
}

// acknowledged returns the ids of the entries whose commit has succeeded, oldest first.
func (t *trading) acknowledged() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.ids)
}

// awaitMore is acknowledged after another 20 transfers.
func (t *trading) awaitMore(tb testing.TB) []string {
	tb.Helper()
	want := len(t.acknowledged()) + 40
	rig.Eventually(tb, func() error {
		if got := len(t.acknowledged()); got < want {
			return fmt.Errorf("%d entries are acknowledged, want %d", got, want)
		}
		return nil
	})
	return t.acknowledged()
}

// trade uses the accounts of 4,000 vnodes. A quarter of them moves if half of those vnodes do.
func (b movingBank) trade(firstVnode int) *trading {
	accounts := strings.Fields(b.admin(0, fmt.Sprintf(`select i from generate_series(1, %d) i
where ringside.vnode(i::text) - %d between 0 and 3999`, movingAccounts, firstVnode)))
	ctx, cancel := context.WithCancel(b.Context())
	var clients sync.WaitGroup
	t := &trading{stop: func() { cancel(); clients.Wait() }}
	for range 2 {
		clients.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
				conn, err := pgx.Connect(ctx, b.endpoint()+"&default_query_exec_mode=simple_protocol")
				for ; err == nil; time.Sleep(50 * time.Millisecond) {
					var ids []string
					first := rand.N(len(accounts) - 1) // locks are taken in one order
					second := first + 1 + rand.N(len(accounts)-first-1)
					if ids, err = transferWithEntries(ctx, conn, accounts[first], accounts[second]); err != nil {
						_ = conn.Close(ctx) // a failover ends sessions
						break
					}
					t.mu.Lock()
					t.ids = append(t.ids, ids...)
					t.mu.Unlock()
				}
			}
		})
	}
	b.Cleanup(clients.Wait)
	return t
}

func transferWithEntries(ctx context.Context, conn *pgx.Conn, from, to string) (ids []string, err error) {
	ids = make([]string, 2)
	return ids, pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		for i, account := range []string{from, to} {
			amount := []string{"-1", "1"}[i]
			if _, err := tx.Exec(ctx, `update accounts set balance = balance + `+amount+` where id = `+account); err != nil {
				return err
			}
			entry := `insert into entries (account, amount) values (` + account + `, ` + amount + `) returning id`
			if err := tx.QueryRow(ctx, entry).Scan(&ids[i]); err != nil {
				return err
			}
		}
		return nil
	})
}

// Promises P4 and P11 through failovers during a move.
func TestFailoversDuringAMove(t *testing.T) {
	t.Parallel()
	opened := openMovingBank(t)
	rig.Soak(t)
	in := func(t *testing.T) movingBank {
		return movingBank{&bank{cluster: opened.handle(t), bankState: opened.bankState}}
	}
	t.Run("synchronous", func(t *testing.T) { in(t).failOverAtEachStep() })
	// These come last, because they lose halves of transfers.
	t.Run("lagging destination", func(t *testing.T) { in(t).loseTheCommit() })
	t.Run("lagging source and catalog", func(t *testing.T) { in(t).loseTheMap() })
}

// failOverWithLag starts a move under transfers, stalls a server's asynchronous standby before a step, and promotes it
// once the move waits for it. check ends the transfers, and fails if any are lost that were outside of the lag.
func (b movingBank) failOverWithLag(server, firstVnode int, step shard.MoveStep, waits string) (check func()) {
	pair, clients := b.standbyOf(server, realpg.Asynchronous), b.trade(firstVnode)
	clients.awaitMore(b)
	b.holdBefore(step)
	b.First().MustRun("move", "start", "--vnodes", fmt.Sprintf("%d-%d", firstVnode, firstVnode+1999), "--to", "s2")
	b.awaitHeldBefore(step)
	older := clients.acknowledged()
	pair.Stall()
	b.order(b.First(), nil)
	clients.awaitMore(b)
	b.awaitOutput(waits, "move", "status")
	pair.Failover()
	b.awaitShardServed(server)
	b.awaitOutput("shard "+b.shards[server].Name+" has lost the end of its WAL", "status")
	firstNewer := len(clients.acknowledged())
	return func() {
		clients.awaitMore(b)
		clients.stop()
		b.wantEntries(append(older, clients.acknowledged()[firstNewer:]...))
		b.wantAccounts()
	}
}

// loseTheMap loses the new shard map after the views were released, and the last draws of ids.
func (b movingBank) loseTheMap() {
	check := b.failOverWithLag(0, 8000, shard.MovePublish, "of the catalog is")
	rig.Must(b, differ("the move", b.awaitMove(), "done"))
	check()
}

// loseTheCommit promotes a standby of the destination that has stalled just before the commit.
func (b movingBank) loseTheCommit() {
	check := b.failOverWithLag(1, 4000, shard.MoveCommit, "of shard s2 is")
	if out := b.awaitOutput("ringside move verify --repair", "status"); out.Code == 0 {
		b.Errorf("status exits 0:\n%s", out.Stdout)
	}
	b.awaitOutput("ownership_broken", "status", "--json")
	b.Log(b.First().MustRun("move", "verify", "--repair"))
	rig.Must(b, differ("the move", b.awaitMove(), "cancelled"))
	check()
	rig.Eventually(b, func() error {
		status := b.First().Run("status", "--json").Stdout
		return differ(status, fmt.Sprint(strings.Contains(status, "ownership_broken")), "false")
	})
}

func (b movingBank) awaitOutput(text string, command ...string) (out rig.Result) {
	b.Helper()
	rig.Eventually(b, func() error {
		if out = b.First().Run(command...); !strings.Contains(strings.Join(strings.Fields(out.Stdout), " "), text) {
			return fmt.Errorf("%v does not say %q:\n%s%s", command, text, out.Stdout, out.Stderr)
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
	clients := b.trade(0)
	b.holdBefore(steps[0].MoveStep)
	b.First().MustRun("move", "start", "--vnodes", "0-1999", "--to", "s2")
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
	b.order(b.First(), nil)
	rig.Must(b, differ("the move", b.awaitMove(), "done"))
	clients.stop()
	b.wantEntries(clients.acknowledged())
	rig.Must(b, differ("the sum", b.wantAccounts(), fmt.Sprint(100*movingAccounts)))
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
	if b.Logf("%d entries were acknowledged", len(acknowledged)); len(acknowledged) == 0 {
		b.Fail()
	}
}
