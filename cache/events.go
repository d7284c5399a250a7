package cache

import (
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	eventsSetting = "notify-keyspace-events"
	// eventsFence is the key that EventsConn watches. It exists only inside touchScript.
	eventsFence = Prefix + "events"
	// touchScript deletes first, because a full server lets a script go on that has written.
	touchScript = `redis.call('DEL', KEYS[1]) redis.call('SET', KEYS[1], '') return redis.call('DEL', KEYS[1])`
)

// ErrTouched says that EventsConn.SetUnlessTouched has set nothing.
var ErrTouched = errors.New("another value of " + eventsSetting + " has been recorded meanwhile")

// EventsConn is a connection that sets notify-keyspace-events. It dials at its first command and never again, so it
// cannot lose a Watch unnoticed.
type EventsConn struct {
	client *redis.Client
	conn   *redis.Conn
}

// OpenEvents returns an EventsConn to a server. timeout is as for Open.
func (s *Servers) OpenEvents(name string, timeout time.Duration) (*EventsConn, error) {
	config, err := s.Config(name)
	if err != nil {
		return nil, err
	}
	client := s.Open(config, timeout)
	return &EventsConn{client: client, conn: client.Conn()}, nil
}

// Close closes the connection.
func (c *EventsConn) Close() { _, _ = c.conn.Close(), c.client.Close() }

// Set sets the value.
func (c *EventsConn) Set(ctx context.Context, value string) error {
	return c.conn.ConfigSet(ctx, eventsSetting, value).Err()
}

// Watch makes the next SetUnlessTouched fail if any connection calls Touch before it. On a server that forbids WATCH
// it does nothing.
func (c *EventsConn) Watch(ctx context.Context) error {
	if err := c.conn.Do(ctx, "WATCH", eventsFence).Err(); !IsMissing(err) {
		return err
	}
	return nil
}

// Touch voids what the connections that have called Watch are about to set.
func (c *EventsConn) Touch(ctx context.Context) error {
	return c.conn.Eval(ctx, touchScript, []string{eventsFence}).Err()
}

// SetUnlessTouched sets the value in a transaction or, on a server that forbids MULTI, without one.
func (c *EventsConn) SetUnlessTouched(ctx context.Context, value string) error {
	pipe := c.conn.Pipeline()
	multi, set, exec := pipe.Do(ctx, "MULTI"), pipe.ConfigSet(ctx, eventsSetting, value), pipe.Do(ctx, "EXEC")
	if _, err := pipe.Exec(ctx); err != nil && !isReply(err) {
		return err
	}
	if set.Err() != nil || multi.Err() != nil {
		return set.Err()
	}
	replies, err := exec.Slice()
	if errors.Is(err, redis.Nil) {
		return ErrTouched
	}
	if len(replies) == 1 {
		err, _ = replies[0].(error)
	}
	return err
}
