package sql

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/failpoint"
	"ringside/shard"
)

// resolveLimit is how long a prepared transaction may last while a sidecar and its shards are up.
const resolveLimit = 10 * time.Second

// failingProgram returns the path of ringside with its points of failure.
var failingProgram = prepared(func() (string, error) {
	path := filepath.Join(scratch, "ringside-failpoint")
	cmd := exec.Command("go", "build", "-pgo=off", "-buildvcs=false", "-ldflags=-w", "-tags", "failpoint", "-o", path,
		"./cmd/ringside")
	cmd.Dir = moduleRoot
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("go build: %w\n%s", err, out)
	}
	return path, nil
})

// A bank is a cluster of three shards with one account on each. The first sidecar coordinates. The second has no SQL
// endpoint, and nothing follows the shards' logs, so only its resolver can complete a commit and keep the cache fresh.
// On the second shard ringside's role is no superuser.
type bank struct {
	*cluster
	*bankState
	coordinator, survivor *sidecar
}

type bankState struct {
	dir       string
	orders    int     // how many have been given
	accounts  []int64 // by shard
	transfers int     // that are committed
}

func openBank(t *testing.T) *bank { return openBankAt(t, false) }

// openBankAt also runs moreSchema before the sidecars start. Later DDL would begin flushes in the middle of the test.
func openBankAt(t *testing.T, defaultLimits bool, moreSchema ...string) *bank {
	dir := t.TempDir() // first, so that it outlasts the sidecars, which crash without their orders
	c := start(t, plan{
		sidecars: 2, shards: 3, config: "invalidation: off", queryWait: "10s", defaultLimits: defaultLimits,
		settings: map[string]string{"max_prepared_transactions": "4"},
		sharded:  map[string]string{"accounts": "id"},
		schema: `create table accounts (id bigint primary key, balance bigint not null default 0);
			create sequence tickets;` + strings.Join(moreSchema, ";"),
		keyspaces: []string{
			`{ name: account, pattern: "account:{id:int}", table: accounts, value: balance, ttl: 10m, negative_ttl: 10m }`,
		},
	})
	b := (&bank{cluster: c, bankState: &bankState{dir: dir}}).in(t)
	for shard := range c.shards {
		b.accounts = append(b.accounts, c.keysOn(shard, 1, 1)[0])
		b.admin(shard, fmt.Sprintf(`insert into accounts values (%d)`, b.accounts[shard]))
	}
	b.admin(1, `grant app to ringside; alter role ringside nosuperuser`)
	withoutEndpoint, _, _ := strings.Cut(b.survivor.Extra, "postgres:\n")
	b.survivor.Extra = withoutEndpoint + c.plan.config
	for _, s := range b.sidecars {
		must(t, s.Stop())
		s.Binary = failingProgram(t)
		b.launch(s)
	}
	return b
}

// in returns the bank for a subtest.
func (b *bank) in(t testing.TB) *bank {
	c := b.servers.handle(t)
	return &bank{cluster: c, bankState: b.bankState, coordinator: c.sidecars[0], survivor: c.sidecars[1]}
}

// admin runs statements on a shard as a superuser, in a new session, since the shard may have been restarted.
func (b *bank) admin(shard int, sql string) string {
	b.Helper()
	c := connect(b, b.direct(shard, "postgres"))
	defer c.close()
	return c.exec(sql)
}

func (b *bank) ordersFile(s *sidecar) string { return filepath.Join(b.dir, s.Name) }

// launch starts a sidecar without orders.
func (b *bank) launch(s *sidecar) {
	b.Helper()
	b.writeOrders(s, nil)
	b.plan.env = []string{failpoint.Environment + "=" + b.ordersFile(s)}
	must(b, s.Start(b.Context()))
}

// points says what a sidecar does where.
type points = map[failpoint.Point]failpoint.Order

var dies, holds = failpoint.Order{}, failpoint.Order{Hold: true}

func (b *bank) writeOrders(s *sidecar, at points, without ...failpoint.Rule) {
	b.Helper()
	b.orders++
	text, err := json.Marshal(failpoint.Orders{Number: b.orders, At: at, Without: without})
	file := b.ordersFile(s)
	must(b, errors.Join(err, os.RemoveAll(file+failpoint.Held), os.WriteFile(file+".next", text, 0o600),
		os.Rename(file+".next", file)))
}

// order replaces a sidecar's orders, which lets go whoever it holds.
func (b *bank) order(s *sidecar, at points, without ...failpoint.Rule) {
	b.Helper()
	b.writeOrders(s, at, without...)
	b.awaitFile(b.ordersFile(s)+failpoint.Seen, strconv.Itoa(b.orders))
}

func (b *bank) awaitHeld(s *sidecar, p failpoint.Point) {
	b.Helper()
	b.awaitFile(b.ordersFile(s)+failpoint.Held, string(p))
}

func (b *bank) awaitFile(path, want string) {
	b.Helper()
	eventually(b, func() error {
		text, err := os.ReadFile(path)
		return errors.Join(err, differ(path, string(text), want))
	})
}

// awaitPhase returns when all shards are in a phase of the catalog's epoch.
func (b *bank) awaitPhase(phase shard.Phase) {
	b.Helper()
	eventually(b, func() (err error) {
		epoch := b.admin(0, `select epoch from ringside.catalog`)
		sql := fmt.Sprintf(`select epoch from ringside.view where phase = %d`, phase)
		for i := range b.shards {
			err = errors.Join(err, differ(sql, b.admin(i, sql), epoch))
		}
		return err
	})
}

func (b *bank) awaitDeath(s *sidecar) {
	b.Helper()
	select {
	case <-s.Done():
	case <-time.After(waitLimit):
		b.Fatalf("%s has not died", s.Name)
	}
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
	eventually(b, func() error { // the sidecar may not have noticed yet that a shard is back
		_, err := c.try(`rollback; begin; ` + b.transferSQL())
		return err
	})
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
	eventually(b, func() error {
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
		for c.exec(ownPrepared) != "0" {
			if time.Since(began) > resolveLimit {
				b.Fatalf("%s has a prepared transaction after %v", b.shards[shard].Name, resolveLimit)
			}
			time.Sleep(25 * time.Millisecond)
		}
		c.close()
	}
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
		all = append(all, b.survivor.get(fmt.Sprintf("account:%d", id)))
	}
	return all
}

func balancesAfter(transfers int) string {
	return fmt.Sprint([]int{-2 * transfers, transfers, transfers})
}

// wantFresh fails unless the cache has the balances after all committed transfers.
func (b *bank) wantFresh() {
	b.Helper()
	must(b, differ("the cached balances", fmt.Sprint(b.cachedBalances()), balancesAfter(b.transfers)))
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
	for _, server := range b.local.Caches {
		c := redis.NewClient(&redis.Options{Addr: server.Addr(), ReadTimeout: waitLimit})
		names, err := c.Keys(b.Context(), cache.Prefix+"*account:*").Result()
		if len(names) > 0 {
			err = c.Del(b.Context(), names...).Err()
		}
		must(b, errors.Join(err, c.Close()))
	}
	b.cachedBalances()
}
