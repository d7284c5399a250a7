package reconcile

import (
	"context"
	"errors"
	"slices"
	"sync"

	"ringside/cache"
	"ringside/sidecar/internal/feed"
)

// This file keeps an EventsKeeper from sending a value that has been replaced:
//
//  1. Sidecar A reads V1 from its topology.
//  2. Sidecar B sends V2, records it and answers OK.
//  3. A's V1 reaches the server.
//
// So A watches a key before step 1 and sends in a transaction. B touches that key once V2 is recorded, and sends again.
// A's V1 then arrives before B's second V2, or is not executed.

// settle follows the recording of a value: it voids the older values that are on their way to the named servers, and
// replaces those that have arrived. A server that fails here is left to Run.
func (k *EventsKeeper) settle(ctx context.Context, names []string) {
	if k.Topology.Current().KeyspaceEvents == nil {
		return
	}
	k.onEach(names, func(conn *cache.EventsConn) error { return conn.Touch(ctx) })
	for try := 0; try < feed.CommitTries && len(names) > 0; try++ {
		_, results := k.sendRecorded(ctx, names)
		names = slices.DeleteFunc(names, func(name string) bool { return !errors.Is(results[name], cache.ErrTouched) })
	}
}

// sendRecorded sends the named servers the value of the latest topology. It returns that, and the result of each.
func (k *EventsKeeper) sendRecorded(ctx context.Context, names []string) (string, map[string]error) {
	if len(names) == 0 {
		return "", nil
	}
	all := k.connect(names)
	defer all.close()
	all.run(func(conn *cache.EventsConn) error { return conn.Watch(ctx) })
	k.Feed.Refresh(ctx)
	recorded := k.Topology.Current().KeyspaceEvents
	if recorded == nil { // a rival topology has displaced the one with the value
		return "", nil
	}
	return *recorded, all.run(func(conn *cache.EventsConn) error { return conn.SetUnlessTouched(ctx, *recorded) })
}

// onEach runs step on a new connection to each named server, and returns the result of each.
func (k *EventsKeeper) onEach(names []string, step func(*cache.EventsConn) error) map[string]error {
	all := k.connect(names)
	defer all.close()
	return all.run(step)
}

// eventsConns are connections to several servers, each with its first error.
type eventsConns []eventsConn

type eventsConn struct {
	server string
	conn   *cache.EventsConn // nil if it could not be opened
	err    error
}

func (k *EventsKeeper) connect(names []string) eventsConns {
	all := make(eventsConns, len(names))
	for i, name := range names {
		conn, err := k.Servers.OpenEvents(name, feed.Timeout)
		all[i] = eventsConn{server: name, conn: conn, err: err}
	}
	return all
}

// run runs step at once on the connections that have not failed, and returns the first error of each server.
func (all eventsConns) run(step func(*cache.EventsConn) error) map[string]error {
	var wg sync.WaitGroup
	for i := range all {
		if c := &all[i]; c.err == nil {
			wg.Go(func() { c.err = step(c.conn) })
		}
	}
	wg.Wait()
	results := make(map[string]error, len(all))
	for _, c := range all {
		results[c.server] = c.err
	}
	return results
}

func (all eventsConns) close() {
	for _, c := range all {
		if c.conn != nil {
			c.conn.Close()
		}
	}
}
