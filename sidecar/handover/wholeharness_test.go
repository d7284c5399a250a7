package handover

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/rig"
	"ringside/sidecar/topology"
)

// newWholeFleet is a fleet of format 2 with two servers, of which c1 has the given databases.
func newWholeFleet(t testing.TB, databases []int, args ...string) *fleet {
	t.Helper()
	f := newFleet(t, 2, 2, args...)
	f.publish(topology.Found(topology.NewID(), f.current().Content().Caches, nil, false))
	for _, db := range databases {
		f.publish(f.current().PlaceDatabase(db, "c1"))
	}
	return f
}

// in returns a client of one database of a server.
func (f *fleet) in(server string, db int) *redis.Client {
	client := redis.NewClient(&redis.Options{
		Addr: f.servers[server].Addr(), DB: db, Protocol: 2, MaxRetries: -1, DisableIdentity: true,
		ReadTimeout: rig.Limit,
	})
	f.t.Cleanup(func() { client.Close() })
	return client
}

// do sends commands, whose words are separated by spaces.
func (f *fleet) do(client *redis.Client, lines ...string) {
	f.t.Helper()
	for _, line := range lines {
		var args []any
		for word := range strings.SplitSeq(line, " ") {
			args = append(args, word)
		}
		if err := client.Do(ctxb, args...).Err(); err != nil && !errors.Is(err, redis.Nil) {
			f.t.Fatalf("%s: %v", line, err)
		}
	}
}

// fillEveryType writes a key of each type, some with an expiry, and keys with the names of ringside's own.
func (f *fleet) fillEveryType(client *redis.Client) {
	f.t.Helper()
	f.do(client, "SET string text", "RPUSH list a b a", "HSET hash a 1", "SADD set 1", "ZADD zset 0.1 a inf b",
		"XADD stream 1-1 a 1", "XADD stream 2-1 b 2", "XGROUP CREATE stream g 0",
		"XREADGROUP GROUP g ann STREAMS stream >", "XADD log 1-1 a 1", "PEXPIRE string 86400123",
		"PEXPIRE list 86400456", "PEXPIRE stream 86400789",
		"SET rs:ring mine", "SET rs:1.1:user:1 mine", "SET rs:stage:x mine")
}

// contents returns all that a client can tell of the keys of a database.
func (f *fleet) contents(client *redis.Client) map[string]string {
	f.t.Helper()
	all := map[string]string{}
	for _, key := range client.Keys(ctxb, "*").Val() {
		value := client.Dump(ctxb, key).Val()
		if client.Type(ctxb, key).Val() == "stream" { // whose payload has the consumers' times
			s, err := client.XInfoStreamFull(ctxb, key, 0).Result()
			rig.Must(f.t, err)
			value = fmt.Sprint(s.LastGeneratedID, s.Entries)
			for _, g := range s.Groups {
				value += fmt.Sprint(g.Name, g.LastDeliveredID, g.Pending)
			}
		}
		all[key] = fmt.Sprintf("%q until %d", value, client.PExpireTime(ctxb, key).Val()/time.Millisecond)
	}
	return all
}

func (f *fleet) wantContents(what string, client *redis.Client, want map[string]string) {
	f.t.Helper()
	got := f.contents(client)
	for _, key := range slices.Concat(slices.Collect(maps.Keys(got)), slices.Collect(maps.Keys(want))) {
		if got[key] != want[key] {
			f.t.Fatalf("%s: %s is %.200s, want %.200s", what, key, got[key], want[key])
		}
	}
}

// concluder runs a carrier that drops hand-overs with their outcomes, as a sidecar does.
type concluder struct {
	*Carrier
	stop func()

	mu       sync.Mutex // guards outcomes
	outcomes []topology.Outcome
}

func (f *fleet) concluder(cfg Config) *concluder {
	c := &concluder{}
	c.Carrier = f.carrier(cfg, func(h topology.Handover) {
		c.mu.Lock()
		defer c.mu.Unlock()
		now, all := f.current(), c.Progress()
		i := slices.IndexFunc(all, func(p Progress) bool { return p.From == h.From && p.Since == h.Since })
		if i < 0 {
			return
		}
		p := all[i]
		o := topology.Outcome{Handover: h, Cancelled: p.Step == topology.Cancelled, Strays: p.Strays, Dropped: p.TooBig}
		c.outcomes = append(c.outcomes, o)
		f.publish(topology.Conclude(now, []topology.Outcome{o}, true))
	})
	c.stop = f.run(c.Carrier)
	return c
}

// ended returns the outcomes so far, once the topology has no hand-over.
func (f *fleet) ended(c *concluder) []topology.Outcome {
	f.t.Helper()
	rig.Await(f.t, "the hand-overs end", func() bool { return len(f.current().Handovers) == 0 })
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.outcomes)
}

// pausedMove begins to move a database from c1 to c2, and returns when its keys are copied and commands are held. The
// driver takes the last changes when the test calls goOn.
func (f *fleet) pausedMove(db int, cfg Config) (c *concluder, goOn func()) {
	f.t.Helper()
	cfg.HearPatience, cfg.HoldPatience = rig.Limit, rig.Limit
	slow := f.caller("c1", topology.Caller{Sidecar: "slow", Epoch: f.current().Epoch + 1})
	h := f.publish(f.current().MoveDatabase(db, "c2")).Handovers[0]
	c = f.concluder(cfg)
	rig.Await(f.t, "commands are held", func() bool { return f.step(h) == topology.Held })
	return c, func() { rig.Must(f.t, slow.conn.ClientSetName(ctxb, "gone").Err()) }
}

func wantStop(t testing.TB, err error, words string) {
	t.Helper()
	if stopped, ok := errors.AsType[*StopError](err); !ok || !strings.Contains(stopped.Reason, words) {
		t.Errorf("%v, want a stop that says %q", err, words)
	}
}
