package sidecar

import (
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/local/realredis"
	"ringside/internal/nearcache"
	"ringside/internal/rig"
	"ringside/sidecar/topology"
)

// Guards P3 and P9, without a catalog. A change of a prefix waits for every connection to name the new topology,
// which a blocked one cannot do by itself.
func TestAPrefixTurnsOnAndOffUnderBlockedClients(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	const lease = 20 * time.Millisecond
	ctx, c := t.Context(), &cluster{redis: []*realredis.Server{rig.Redis(t), rig.Redis(t)}}
	c.start(t, 2, "near_prefixes: [{ prefix: 'flags:', lease: 20ms }]\n")
	flags := nearcache.Keys{Prefix: "flags:"}
	settled := func(lease time.Duration) {
		c.eventually(t, "the lease has settled", func(s *Sidecar) bool {
			record, _ := s.topology.Current().NearOf(flags)
			return record.Settled() && record.Lease == lease
		})
	}
	var clients [2]*redis.Client
	for i := range clients {
		clients[i] = redis.NewClient(&redis.Options{Addr: c.sidecars[i].proxy.Addr().String(), MaxRetries: -1})
		defer clients[i].Close()
	}
	writer, reader := clients[0], clients[1]
	settled(lease)

	popped := make(chan *redis.StringSliceCmd, 1)
	go func() { popped <- reader.BLPop(ctx, 0, "queue") }()
	messages := reader.Subscribe(ctx, "news")
	defer messages.Close()
	if _, err := messages.Receive(ctx); err != nil {
		t.Fatal(err)
	}
	c.eventually(t, "BLPOP is blocked", func(*Sidecar) bool {
		return strings.Contains(reader.Info(ctx, "clients").Val(), "blocked_clients:1")
	})
	written := 0
	writeAndRead := func() {
		written++
		if err := writer.Set(ctx, "flags:a", written, 0).Err(); err != nil {
			t.Fatal(err)
		}
		for range 5 {
			if got, err := reader.Get(ctx, "flags:a").Int(); err != nil || got != written {
				t.Fatalf("GET gives %d after write %d: %v", got, written, err)
			}
		}
	}
	set := func(lease time.Duration) {
		writeAndRead()
		s := c.sidecars[0]
		now := s.topology.Current()
		next, err := topology.SetNear(now, nearcache.Setting{Keys: flags, Lease: lease})
		rig.Must(t, err)
		if next != now {
			rig.Must(t, s.feed.Commit(ctx, now, next))
		}
		settled(lease)
	}
	for _, next := range []time.Duration{0, lease, 0} { // the file does not turn it on again
		set(next)
		hits := c.sidecars[1].proxy.Counts().NearHits
		c.eventually(t, "reads are near hits exactly while it is on", func(*Sidecar) bool {
			writeAndRead()
			return c.sidecars[1].proxy.Counts().NearHits > hits == (next > 0)
		})
	}

	// A sidecar that hears nothing of a change loses its connections before any reader relies on that.
	direct := redis.NewClient(&redis.Options{Addr: c.redis[0].Addr(), MaxRetries: -1})
	defer direct.Close()
	lagging, s := direct.Conn(), c.sidecars[0]
	defer lagging.Close()
	name := topology.Caller{Sidecar: "lagging", Epoch: s.topology.Current().Epoch}.Name()
	if err := lagging.ClientSetName(ctx, name).Err(); err != nil {
		t.Fatal(err)
	}
	set(lease)
	if lagging.Ping(ctx).Err() == nil {
		t.Error("the connection of an older epoch is still open")
	}

	writer.RPush(ctx, "queue", "job")
	if got, err := (<-popped).Result(); err != nil || got[1] != "job" {
		t.Errorf("BLPOP: %q, %v", got, err)
	}
	writer.Publish(ctx, "news", "hello")
	if m, err := messages.ReceiveMessage(ctx); err != nil || m.Payload != "hello" {
		t.Errorf("the subscriber gets %v: %v", m, err)
	}
}
