package handover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/wait"
)

// maxChanged bounds the names that a tracker holds.
const maxChanged = 1 << 22

// tracker collects the names of the keys that change on a server, by CLIENT TRACKING in BCAST mode: whichever client
// changes them, declared by a script or not, and when they expire. It misses none of the server's messages, or it
// fails. The messages do not say in which database a key has changed, nor which one was flushed.
type tracker struct {
	server  string
	timeout time.Duration
	client  *redis.Client
	feed    *redis.PubSub
	pongs   wait.Trigger
	ended   chan struct{} // closed when err is set
	err     error

	mu      sync.Mutex // guards the following
	changed map[string]struct{}
	flushed bool
}

// track begins to collect the keys for which wanted is true; it is called on one goroutine. The tracker must be closed.
func (c *Carrier) track(ctx context.Context, server cache.ServerConfig, wanted func(key string) bool) (*tracker, error) {
	t := &tracker{
		server: server.Name, timeout: c.cfg.StepTimeout,
		client: c.deps.Servers.OpenTracking(server, c.cfg.StepTimeout), changed: map[string]struct{}{},
		pongs: wait.NewTrigger(), ended: make(chan struct{}),
	}
	t.feed = t.client.Subscribe(ctx)
	err := t.feed.Subscribe(ctx, cache.TrackingChannel)
	if err == nil {
		_, err = t.feed.ReceiveTimeout(ctx, c.cfg.StepTimeout)
	}
	if err != nil {
		_, _ = t.feed.Close(), t.client.Close() // err says why
		return nil, serverError(server.Name, err)
	}
	go func() {
		defer close(t.ended)
		t.err = serverError(server.Name, fmt.Errorf("tracking the keys that change: %w", t.listen(wanted)))
	}()
	return t, nil
}

func (t *tracker) close() {
	_, _ = t.feed.Close(), t.client.Close() // which ends listen
	<-t.ended
}

// flushMessage is what go-redis makes of the message of a FLUSHDB, a FLUSHALL or a resync, which names no keys.
const flushMessage = "redis: unsupported pubsub message payload: <nil>"

// listen returns at the first gap.
func (t *tracker) listen(wanted func(key string) bool) error {
	for {
		received, err := t.feed.Receive(context.Background())
		if err != nil && err.Error() == flushMessage {
			t.mu.Lock()
			t.flushed = true
			t.mu.Unlock()
			continue
		}
		if err != nil {
			return err
		}
		switch m := received.(type) {
		case *redis.Message:
			if t.note(slices.DeleteFunc(m.PayloadSlice, func(key string) bool { return !wanted(key) })...) > maxChanged {
				return errors.New("keys change faster than they are copied")
			}
		case *redis.Pong:
			t.pongs.Wake()
		default:
			return errors.New("the connection was made anew")
		}
	}
}

// note adds keys, and returns how many there are then.
func (t *tracker) note(keys ...string) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, key := range keys {
		t.changed[key] = struct{}{}
	}
	return len(t.changed)
}

// take returns, and forgets, all keys that changed before the call, and whether any database was flushed.
func (t *tracker) take(ctx context.Context) (changed map[string]struct{}, flushed bool, err error) {
	if err := t.await(ctx); err != nil {
		return nil, false, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	changed, flushed = t.changed, t.flushed
	t.changed, t.flushed = map[string]struct{}{}, false
	return changed, flushed, nil
}

// anyUnchanged reports whether one of the keys has not changed between the last take and this call.
func (t *tracker) anyUnchanged(ctx context.Context, keys []string) (bool, error) {
	if err := t.await(ctx); err != nil {
		return false, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.ContainsFunc(keys, func(key string) bool { _, changed := t.changed[key]; return !changed }), nil
}

// await returns when all changes before the call are noted.
func (t *tracker) await(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, t.timeout)
	defer cancel()
	// The server sends what has changed at the end of a turn of its event loop, which may be behind the answer to a
	// PING of that turn. The second PING is of a later one.
	for range 2 {
		if err := t.feed.Ping(ctx); err != nil {
			return serverError(t.server, err)
		}
		select {
		case <-t.pongs:
		case <-t.ended:
			return t.err
		case <-ctx.Done():
			return serverError(t.server, context.Cause(ctx))
		}
	}
	return nil
}
