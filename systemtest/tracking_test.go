package systemtest

import (
	"strconv"
	"testing"

	"ringside/internal/rig"
	"ringside/resp"
)

// cachingClient keeps what it reads until that is invalidated, as a client-side cache does.
type cachingClient struct {
	*wire
	kept map[string]string
}

func newCachingClient(t testing.TB, addr string, options ...string) *cachingClient {
	t.Helper()
	c := &cachingClient{wire: dial(t, addr), kept: map[string]string{}}
	c.do(t, "HELLO", "3")
	c.want(t, "OK", append([]string{"CLIENT", "TRACKING", "ON"}, options...)...)
	return c
}

// call sends a command, and obeys the invalidations that come before its reply.
func (c *cachingClient) call(t testing.TB, args ...string) string {
	t.Helper()
	first, err := c.ask(args)
	if err != nil {
		t.Fatal(err)
	}
	v := first[0]
	for v.Kind == resp.KindPush {
		if v.Elems[1].Null {
			clear(c.kept)
		}
		for _, key := range v.Elems[1].Elems {
			delete(c.kept, key.Text)
		}
		if v, err = c.reply(); err != nil {
			t.Fatal(err)
		}
	}
	return show(v)
}

// keeps reports whether the client still has a key, after the invalidations that have come.
func (c *cachingClient) keeps(t testing.TB, key string) bool {
	t.Helper()
	c.call(t, "PING")
	_, kept := c.kept[key]
	return kept
}

// keep reads a field of a row until the client may keep the value.
func (c *cachingClient) keep(t testing.TB, key, field, want string) {
	t.Helper()
	rig.Await(t, key+" is kept", func() bool {
		if !c.keeps(t, key) {
			if c.kept[key] = c.call(t, "HGET", key, field); retryable(c.kept[key]) {
				t.Fatalf("HGET %s: %s", key, c.kept[key])
			}
		}
		return c.keeps(t, key) && c.kept[key] == want
	})
}

func (c *cachingClient) awaitDropped(t testing.TB, key string) {
	t.Helper()
	rig.Await(t, key+" is invalidated", func() bool { return !c.keeps(t, key) })
}

// trackedRows changes rows in every way while clients of one sidecar keep them.
func (b *bystander) trackedRows(t testing.TB) {
	const id, key = 3000, "user:3000"
	reader := newCachingClient(t, b.c.Sidecars[0].Redis)
	prefix := newCachingClient(t, b.c.Sidecars[0].Redis, "BCAST", "PREFIX", "user:")
	conn := b.of(t, key)

	// The row is not cached, so the follower finds no entry to delete.
	prefix.kept[key] = "read from the shard by the application itself"
	execute(t, conn, "update users set visits = 0 where id = $1", id)
	prefix.awaitDropped(t, key)

	for visits := 1; visits <= 9; visits++ {
		for _, c := range []*cachingClient{reader, prefix} {
			c.keep(t, key, "visits", strconv.Itoa(visits-1))
		}
		if through := visits % (len(b.readers) + 1); through < len(b.readers) {
			b.readers[through].want(t, ":0", "HSET", key, "visits", strconv.Itoa(visits))
		} else {
			execute(t, conn, "update users set visits = $2 where id = $1", id, visits)
		}
		reader.awaitDropped(t, key)
		prefix.awaitDropped(t, key)
	}

	// A migration changes no entry: it raises the flush generation.
	reader.keep(t, key, "tracked", "(nil)")
	for _, conn := range b.conns {
		execute(t, conn, "alter table users add column tracked int default 7")
	}
	reader.keep(t, key, "tracked", "7")
	for _, conn := range b.conns {
		execute(t, conn, "alter table users drop column tracked")
	}
	reader.keep(t, key, "tracked", "(nil)")
}
