package rig

import (
	"context"
	"errors"
	"fmt"
	"net"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/redis/go-redis/v9"
)

// Connect opens a PostgreSQL session that lasts until the test closes it, or ends.
func Connect(t testing.TB, dsn string) *pgx.Conn {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Limit)
	defer cancel()
	conn, err := pgx.Connect(ctx, dsn)
	Must(t, err)
	t.Cleanup(func() { _ = conn.Close(context.Background()) }) // the server may be gone
	return conn
}

// NilReply is the text of Redis's null.
const NilReply = "(nil)"

// A RedisClient talks to a sidecar or a cache server. It repeats no command.
type RedisClient struct {
	Client *redis.Client

	t testing.TB
}

// DialRedis returns a client of one database, which connects when it is first used.
func DialRedis(t testing.TB, addr string, db int) *RedisClient {
	return DialRedisWith(t, nil, addr, db)
}

// A DialFunc is like net.Dialer.DialContext.
type DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// DialRedisWith is DialRedis for a client whose connections dial makes.
func DialRedisWith(t testing.TB, dial DialFunc, addr string, db int) *RedisClient {
	client := redis.NewClient(&redis.Options{
		Addr: addr, DB: db, Protocol: 2, MaxRetries: -1, ReadTimeout: Limit, PoolSize: 100, Dialer: dial,
	})
	t.Cleanup(func() { _ = client.Close() }) // no reply is wanted any more
	return &RedisClient{client, t}
}

// Try sends a command once, and returns its reply as text. That of an error begins with "-" and a capital letter.
// Any goroutine may call it.
func (c *RedisClient) Try(command ...any) string {
	reply, err := c.Client.Do(c.t.Context(), command...).Result()
	if errors.Is(err, redis.Nil) {
		return NilReply
	}
	if _, replied := errors.AsType[redis.Error](err); replied {
		return "-" + err.Error()
	}
	if err != nil {
		return "-NOREPLY " + err.Error()
	}
	return fmt.Sprint(reply)
}

// Want fails the test unless a command gets this reply at its only try.
func (c *RedisClient) Want(reply string, command ...any) {
	c.t.Helper()
	Must(c.t, c.compare(reply, command))
}

// AwaitReply polls a read until it gets this reply.
func (c *RedisClient) AwaitReply(reply string, command ...any) {
	c.t.Helper()
	Eventually(c.t, func() error { return c.compare(reply, command) })
}

func (c *RedisClient) compare(want string, command []any) error {
	if got := c.Try(command...); got != want {
		return fmt.Errorf("%.100v at %s: got %.300s, want %.300s", fmt.Sprint(command), c.Client.Options().Addr, got, want)
	}
	return nil
}
