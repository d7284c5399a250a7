package sql

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"ringside/cache"
	"ringside/internal/failpoint"
	"ringside/internal/rig"
	"ringside/shard"
)

// resolveLimit is how long a prepared transaction may last while a sidecar and its shards are up.
const resolveLimit = 10 * time.Second

// A bank is a cluster of three shards with one account on each. The first sidecar coordinates. The second has no SQL
// endpoint, and nothing follows the shards' logs, so only its resolver can complete a commit and keep the cache fresh.
// On the second shard ringside's role is no superuser.
type bank struct {
	*cluster
	*bankState
	coordinator, survivor *rig.Sidecar
}

type bankState struct {
	orders    int     // how many have been given
	accounts  []int64 // by shard
	transfers int     // that are committed
}

func openBank(t *testing.T) *bank { return openBankAt(t, false) }

// openBankAt also runs moreSchema before the sidecars start. Later DDL would begin flushes in the middle of the test.
func openBankAt(t *testing.T, defaultLimits bool, moreSchema ...string) *bank {
	c := start(t, plan{
		shards: 3, config: "invalidation: off", queryWait: "10s", defaultLimits: defaultLimits,
		settings: map[string]string{"max_prepared_transactions": "4"},
		sharded:  map[string]string{"accounts": "id"},
		schema: `create table accounts (id bigint primary key, balance bigint not null default 0);
			create sequence tickets;` + strings.Join(moreSchema, ";"),
		keyspaces: []string{
			`{ name: account, pattern: "account:{id:int}", table: accounts, value: balance, ttl: 10m, negative_ttl: 10m }`,
		},
	})
	c.Add()
	b := (&bank{cluster: c, bankState: &bankState{}}).in(t)
	for shard := range c.shards {
		b.accounts = append(b.accounts, c.keysOn(shard, 1, 1)[0])
		b.admin(shard, fmt.Sprintf(`insert into accounts values (%d)`, b.accounts[shard]))
	}
	b.admin(1, `grant app to ringside; alter role ringside nosuperuser`)
	b.coordinator.MustStop()
	b.coordinator.Binary = rig.FailingProgram(t)
	b.launch(b.coordinator)

	endpoint := c.Plan.SQL
	c.Plan.SQL, b.survivor.Postgres, b.survivor.Binary = nil, "", b.coordinator.Binary
	b.launch(b.survivor)
	c.Plan.SQL = endpoint
	return b
}

// in returns the bank for a subtest.
func (b *bank) in(t testing.TB) *bank {
	c := b.handle(t)
	return &bank{cluster: c, bankState: b.bankState, coordinator: c.Sidecars[0], survivor: c.Sidecars[1]}
}

func (b *bank) ordersFile(s *rig.Sidecar) string { return filepath.Join(b.Dir, s.Name+".orders") }

// launch starts a sidecar without orders.
func (b *bank) launch(s *rig.Sidecar) {
	b.Helper()
	b.writeOrders(s, nil)
	b.Plan.Env = []string{failpoint.Environment + "=" + b.ordersFile(s)}
	s.MustStart()
}

// points says what a sidecar does where.
type points = map[failpoint.Point]failpoint.Order

var dies, holds = failpoint.Order{}, failpoint.Order{Hold: true}

func (b *bank) writeOrders(s *rig.Sidecar, at points, without ...failpoint.Rule) {
	b.Helper()
	b.orders++
	text, err := json.Marshal(failpoint.Orders{Number: b.orders, At: at, Without: without})
	file := b.ordersFile(s)
	rig.Must(b, errors.Join(err, os.RemoveAll(file+failpoint.Held), os.WriteFile(file+".next", text, 0o600),
		os.Rename(file+".next", file)))
}

// order replaces a sidecar's orders, which lets go whoever it holds.
func (b *bank) order(s *rig.Sidecar, at points, without ...failpoint.Rule) {
	b.Helper()
	b.writeOrders(s, at, without...)
	b.awaitFile(b.ordersFile(s)+failpoint.Seen, strconv.Itoa(b.orders))
}

func (b *bank) awaitHeld(s *rig.Sidecar, p failpoint.Point) {
	b.Helper()
	b.awaitFile(b.ordersFile(s)+failpoint.Held, string(p))
}

func (b *bank) awaitFile(path, want string) {
	b.Helper()
	rig.Eventually(b, func() error {
		text, err := os.ReadFile(path)
		return errors.Join(err, differ(path, string(text), want))
	})
}

// awaitPhase returns when all shards are in a phase of the catalog's epoch.
func (b *bank) awaitPhase(phase shard.Phase) {
	b.Helper()
	rig.Eventually(b, func() (err error) {
		epoch := b.admin(0, `select epoch from ringside.catalog`)
		sql := fmt.Sprintf(`select epoch from ringside.view where phase = %d`, phase)
		for i := range b.shards {
			err = errors.Join(err, differ(sql, b.admin(i, sql), epoch))
		}
		return err
	})
}

func (b *bank) awaitDeath(s *rig.Sidecar) {
	b.Helper()
	rig.Await(b, "the death of "+s.Name, func() bool { return !s.Running() })
}

// transferSQL takes 2 from the first account, and gives 1 to each of the others. The last statement is not the deciding
// shard's.
func (b *bank) transferSQL() string {
	const change = `update accounts set balance = balance + %d where id = %d; `
	return fmt.Sprintf(change+change+change, -2, b.accounts[0], 1, b.accounts[1], 1, b.accounts[2])
}

// beginTransfer returns a client that has made a transfer, and not committed it. Every account is cached.
func (b *bank) beginTransfer() *client {
	b.Helper()
	b.wantFresh()
	c := connect(b, b.endpoint())
	c.exec(`begin; ` + b.transferSQL())
	return c
}

// commitLater sends COMMIT, and returns what waits for the answer.
func commitLater(c *client) func() error {
	answer := make(chan error, 1)
	go func() {
		_, err := c.try(`commit`)
		answer <- err
	}()
	return func() error { return <-answer }
}

// commitUntil is commitLater that returns when the coordinator is held at a point. An earlier answer fails the test.
func (b *bank) commitUntil(c *client, at failpoint.Point) func() error {
	b.Helper()
	began, answer := time.Now(), make(chan error, 1)
	go func() { answer <- commitLater(c)() }()
	rig.Eventually(b, func() error {
		if len(answer) > 0 {
			b.Fatalf("COMMIT has ended before %q, after %v: %v", at, time.Since(began), <-answer)
		}
		_, err := os.Stat(b.ordersFile(b.coordinator) + failpoint.Held)
		return err
	})
	b.awaitHeld(b.coordinator, at)
	return func() error { return <-answer }
}

const ownPrepared = `select count(*) from pg_prepared_xacts where gid like 'ringside:%'`

// awaitResolved returns when no shard has a prepared transaction of ringside's.
func (b *bank) awaitResolved() {
	b.Helper()
	began := time.Now()
	for shard := range b.shards {
		c := connect(b, b.direct(shard, "postgres"))
		rig.Within(b, resolveLimit-time.Since(began), "no prepared transaction on "+b.shards[shard].Name,
			func() bool { return c.exec(ownPrepared) == "0" })
		c.close()
	}
}

// awaitRecovery follows the return of a shard.
func (b *bank) awaitRecovery(shard int) {
	b.Helper()
	b.awaitResolved()
	b.awaitShardServed(shard)
}

func (b *bank) awaitNoDecision() {
	b.Helper()
	c := connect(b, b.direct(0, "postgres"))
	defer c.close()
	c.await("0", `select count(*) from ringside.decision`)
}

func (b *bank) balances() (all []string) {
	b.Helper()
	for shard, id := range b.accounts {
		all = append(all, b.admin(shard, fmt.Sprintf(`select balance from accounts where id = %d`, id)))
	}
	return all
}

func (b *bank) cachedBalances() (all []string) {
	b.Helper()
	for _, id := range b.accounts {
		all = append(all, b.survivor.Try("GET", fmt.Sprintf("account:%d", id)))
	}
	return all
}

func balancesAfter(transfers int) string {
	return fmt.Sprint([]int{-2 * transfers, transfers, transfers})
}

// wantFresh fails unless the cache has the balances after all committed transfers.
func (b *bank) wantFresh() {
	b.Helper()
	rig.Must(b, differ("the cached balances", fmt.Sprint(b.cachedBalances()), balancesAfter(b.transfers)))
}

// audit follows a transfer whose COMMIT has got answer. It fails unless the transfer is on all shards or on none, as
// the answer says, and no cached row is stale. It reports whether the transfer is committed.
func (b *bank) audit(answer error) (committed bool) {
	b.Helper()
	b.awaitResolved()
	got := fmt.Sprint(b.balances())
	committed = got == balancesAfter(b.transfers+1)
	unknown := answer != nil && (sqlState(answer) == "" || sqlState(answer) == "08007")
	if !committed && got != balancesAfter(b.transfers) || !unknown && committed != (answer == nil) {
		b.Fatalf("the balances were %s and are %s, after the answer %v", balancesAfter(b.transfers), got, answer)
	}
	if committed {
		b.transfers++
	}
	b.wantFresh()
	return committed
}

// expirePoison does what time would do to the accounts' entries, and has a reader cache what the shards show now.
func (b *bank) expirePoison() {
	b.Helper()
	for _, server := range b.caches {
		c := rig.DialRedis(b, server.Addr(), 0).Client
		names, err := c.Keys(b.Context(), cache.Prefix+"*account:*").Result()
		if len(names) > 0 {
			err = c.Del(b.Context(), names...).Err()
		}
		rig.Must(b, err)
	}
	b.cachedBalances()
}
