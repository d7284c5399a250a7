package keys

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/rig"
)

const accounts = 40

// transfer declares no key. It moves an amount between accounts of different tags, queues the next job in a list and in
// a stream, and returns the sum of all accounts and how many transfers its teller has made.
const transfer = `
redis.call('DECRBY', 'account:{' .. ARGV[2] .. '}', 7)
local job = redis.call('INCR', 'bank:jobs')
redis.call('RPUSH', 'bank:list', job)
redis.call('XADD', 'bank:stream', '*', 'job', job)
redis.call('INCRBY', 'account:{' .. ARGV[3] .. '}', 7)
local sum = 0
for i = 0, ARGV[4] - 1 do sum = sum + (redis.call('GET', 'account:{' .. i .. '}') or 0) end
return {sum, redis.call('INCR', ARGV[1])}`

// A bank is clients of a whole database, which take turns with the living sidecars. Two tellers make transfers, by
// script and by transaction: a sum other than 0 shows a torn one, and each teller's count a lost or repeated one. Two
// workers wait for the jobs, by BLPOP and by XREADGROUP, and must get each once, in order.
type bank struct {
	cluster *cluster
	clients map[*rig.Sidecar]*redis.Client
	// outage is set while commands may fail. Wrong values are never allowed.
	outage  atomic.Bool
	streaks [4]atomic.Int64 // of each teller and worker: its commands in a row that succeeded
	stop    func()

	mu     sync.Mutex // guards faults
	faults []string
}

func (c *cluster) openBank(db int) *bank {
	c.t.Helper()
	b := &bank{cluster: c, clients: map[*rig.Sidecar]*redis.Client{}}
	for _, s := range c.Sidecars {
		b.clients[s] = rig.DialRedis(c.t, s.Redis, db).Client
	}
	rig.Must(c.t, b.clients[c.asked].XGroupCreateMkStream(c.t.Context(), "bank:stream", "workers", "0").Err())
	ctx, cancel := context.WithCancel(context.Background())
	var work sync.WaitGroup
	for i, next := range []func(*redis.Client) (int64, error){b.byScript, b.byTransaction, popJob, readJob} {
		work.Go(func() { b.count(ctx, i, next) })
	}
	b.stop = sync.OnceFunc(func() {
		cancel()
		for _, client := range b.clients {
			_ = client.Close() // which ends the blocked commands
		}
		work.Wait()
		if len(b.faults) > 0 {
			c.t.Errorf("the bank met %d faults: %s", len(b.faults), few(b.faults))
		}
	})
	c.t.Cleanup(b.stop)
	b.awaitBusiness()
	return b
}

// count checks that next returns 1, 2, 3 and so on. Each failure may have used a number up.
func (b *bank) count(ctx context.Context, actor int, next func(*redis.Client) (int64, error)) {
	var last, failures int64
	for {
		living := b.cluster.Running()
		n, err := next(b.clients[living[rand.IntN(len(living))]])
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			failures++
			b.streaks[actor].Store(0)
			if !b.outage.Load() {
				b.fault("actor %d: %v", actor, err)
			}
		case n <= last || n > last+1+failures:
			b.fault("actor %d: number %d after %d and %d failures", actor, n, last, failures)
			fallthrough
		default:
			last, failures = n, 0
			b.streaks[actor].Add(1)
		}
		if isTeller := actor < 2; isTeller || err != nil {
			time.Sleep(writePause)
		}
	}
}

func (b *bank) byScript(client *redis.Client) (int64, error) {
	from, to := rand.IntN(accounts), rand.IntN(accounts)
	reply, err := client.Eval(context.Background(), transfer, nil, "bank:scripts", from, to, accounts).Int64Slice()
	if err != nil {
		return 0, err
	}
	if reply[0] != 0 {
		b.fault("a script sees the sum %d", reply[0])
	}
	return reply[1], nil
}

func (b *bank) byTransaction(client *redis.Client) (int64, error) {
	ctx, tx := context.Background(), client.TxPipeline()
	names := make([]string, accounts)
	for i := range names {
		names[i] = fmt.Sprintf("account:{%d}", i)
	}
	tx.DecrBy(ctx, names[rand.IntN(accounts)], 3)
	tx.IncrBy(ctx, names[rand.IntN(accounts)], 3)
	balances, count := tx.MGet(ctx, names...), tx.Incr(ctx, "bank:transactions")
	if _, err := tx.Exec(ctx); err != nil {
		return 0, err
	}
	sum := 0
	for _, balance := range balances.Val() {
		n, _ := strconv.Atoi(fmt.Sprint(balance)) // an account that is not there has 0
		sum += n
	}
	if sum != 0 {
		b.fault("a transaction sees the sum %d", sum)
	}
	return count.Val(), nil
}

func popJob(client *redis.Client) (int64, error) {
	popped, err := client.BLPop(context.Background(), 0, "bank:list").Result()
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(popped[1], 10, 64)
}

// readJob also fails if the group has forgotten that it has delivered the job.
func readJob(client *redis.Client) (int64, error) {
	ctx := context.Background()
	read, err := client.XReadGroup(ctx, &redis.XReadGroupArgs{
		Group: "workers", Consumer: "ann", Streams: []string{"bank:stream", ">"}, Count: 1,
	}).Result()
	if err != nil {
		return 0, err
	}
	entry := read[0].Messages[0]
	if n, err := client.XAck(ctx, "bank:stream", "workers", entry.ID).Result(); err != nil || n != 1 {
		return 0, errors.Join(err, fmt.Errorf("XACK of %s: %d", entry.ID, n))
	}
	return strconv.ParseInt(fmt.Sprint(entry.Values["job"]), 10, 64)
}

func (b *bank) fault(format string, args ...any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.faults = append(b.faults, time.Now().Format("15:04:05.000 ")+fmt.Sprintf(format, args...))
}

// awaitBusiness returns when every teller and worker has had some more commands in a row that succeeded.
func (b *bank) awaitBusiness() {
	b.cluster.t.Helper()
	for i := range b.streaks {
		b.streaks[i].Store(0)
	}
	for i := range b.streaks {
		rig.Await(b.cluster.t, fmt.Sprint("actor ", i, " succeeds"), func() bool { return b.streaks[i].Load() >= 10 })
	}
}

func (b *bank) finish() {
	b.cluster.t.Helper()
	b.awaitBusiness()
	b.stop()
}
