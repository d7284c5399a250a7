package keycopy

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/rig"
)

// The names are binary, so that every test covers that.
const (
	key    = "key \x00\xff\r\n"
	staged = "staged \x00\xfe\r\n"
)

// A pair is a source and a destination.
type pair struct{ from, to *redis.Client }

func newPair(t *testing.T) pair {
	return pair{connect(t, rig.Redis(t).Addr()), connect(t, rig.Redis(t).Addr())}
}

func connect(t *testing.T, addr string) *redis.Client {
	return login(t, addr, "", "")
}

func login(t *testing.T, addr, user, password string) *redis.Client {
	c := redis.NewClient(&redis.Options{
		Addr: addr, Username: user, Password: password,
		Protocol: 2, MaxRetries: -1, DialerRetries: 1, DisableIdentity: true, ReadTimeout: time.Minute,
	})
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// restricted returns a client of c's server that may do everything but what the ACL rules deny.
func restricted(t *testing.T, c *redis.Client, rules ...any) *redis.Client {
	do(t, c, append([]any{"acl", "setuser", "copier", "reset", "on", ">secret", "~*", "+@all"}, rules...)...)
	return login(t, c.Options().Addr, "copier", "secret")
}

// reset empties both servers and leaves a stale value under the staged name, which Stage must replace or remove.
func (p pair) reset(t *testing.T) {
	do(t, p.from, "flushall")
	do(t, p.to, "flushall")
	do(t, p.to, "rpush", staged, "stale")
}

func (p pair) stage(t *testing.T, o Options) (Result, error) {
	return Stage(t.Context(), p.from, p.to, key, staged, o)
}

func (p pair) wantExactCopy(t *testing.T, o Options) Result {
	t.Helper()
	want := snapshot(t, p.from, key)
	result, err := p.stage(t, o)
	if err != nil || !result.Found {
		t.Fatalf("Stage = %+v, %v", result, err)
	}
	got := snapshot(t, p.to, staged)
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			t.Fatalf("line %d of the copy is\n%.300q, want\n%.300q", i, got[i], want[i])
		}
	}
	if len(got) != len(want) {
		t.Fatalf("the copy has %d lines, want %d", len(got), len(want))
	}
	return result
}

func (p pair) wantNothingStaged(t *testing.T) {
	t.Helper()
	if n := do(t, p.to, "dbsize"); n != int64(0) {
		t.Errorf("the destination has %d keys", n)
	}
}

func do(t *testing.T, c *redis.Client, args ...any) any {
	t.Helper()
	return must(t, c.Do(t.Context(), args...).Result)
}

func must[T any](t *testing.T, result func() (T, error)) T {
	t.Helper()
	v, err := result()
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// run sends commands that semicolons separate. K stands for the key, and _ for the empty string.
func run(t *testing.T, c *redis.Client, script string) {
	t.Helper()
	pipe := c.Pipeline()
	for command := range strings.SplitSeq(script, ";") {
		var args []any
		for word := range strings.FieldsSeq(command) {
			switch word {
			case "K":
				word = key
			case "_":
				word = ""
			}
			args = append(args, word)
		}
		if len(args) > 0 {
			pipe.Do(t.Context(), args...)
		}
	}
	if _, err := pipe.Exec(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// times repeats a script for run, with # counting from first.
func times(first, n int, script string) string {
	var all strings.Builder
	for i := range n {
		all.WriteString(strings.ReplaceAll(script, "#", fmt.Sprint(first+i)) + ";")
	}
	return all.String()
}

// growers add an element to a key of each type.
func growers() map[string]string {
	return map[string]string{
		"string": "append K element#", "list": "rpush K element#", "set": "sadd K element#",
		"zset": "zadd K # element#", "hash": "hset K field# value#", "stream": "xadd K #-0 field value#",
	}
}

func knows(t *testing.T, c *redis.Client, command string) bool {
	return do(t, c, "command", "info", command).([]any)[0] != nil
}

// snapshot describes all that Stage promises to keep, by other commands than Stage uses where there are any.
func snapshot(t *testing.T, c *redis.Client, name string) []string {
	ctx := t.Context()
	kind := must(t, c.Type(ctx, name).Result)
	lines := []string{kind}
	switch kind {
	case "string":
		lines = append(lines, must(t, c.Get(ctx, name).Result))
	case "list":
		lines = append(lines, must(t, c.LRange(ctx, name, 0, -1).Result)...)
	case "set":
		lines = append(lines, slices.Sorted(slices.Values(must(t, c.SMembers(ctx, name).Result)))...)
	case "zset":
		for _, z := range must(t, c.ZRangeWithScores(ctx, name, 0, -1).Result) {
			lines = append(lines, fmt.Sprintf("%x %s", math.Float64bits(z.Score), z.Member))
		}
	case "hash":
		all, ttls := must(t, c.HGetAll(ctx, name).Result), knows(t, c, "hpexpiretime")
		fields := slices.Sorted(maps.Keys(all))
		expiries := slices.Repeat([]int64{noExpiry}, len(fields))
		if ttls {
			expiries = must(t, c.HPExpireTime(ctx, name, fields...).Result)
		}
		for i, field := range fields {
			lines = append(lines, field, all[field], fmt.Sprint(expiries[i]))
		}
	case "stream":
		lines = flatten(lines, do(t, c, "xinfo", "stream", name, "full", "count", 0))
	}
	return lines
}

// flatten appends the leaves of a reply of XINFO, without the fields that are not kept or that only some versions have.
func flatten(lines []string, reply any) []string {
	items, ok := reply.([]any)
	if !ok {
		return append(lines, fmt.Sprint(reply))
	}
	lines = append(lines, "[")
	for i := 0; i < len(items); i++ {
		switch items[i] {
		case "radix-tree-keys", "radix-tree-nodes", "seen-time", "active-time", "lag", "nacked-count", "idmp-duration",
			"idmp-maxsize", "pids-tracked", "iids-tracked", "iids-added", "iids-duplicates":
			i++
		default:
			lines = flatten(lines, items[i])
		}
	}
	return append(lines, "]")
}

// A tap sees each pipeline and transaction of a client, and sends it by calling send.
type tap func(cmds []redis.Cmder, send func() error) error

func (tap) DialHook(next redis.DialHook) redis.DialHook          { return next }
func (tap) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }
func (f tap) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		return f(cmds, func() error { return next(ctx, cmds) })
	}
}

// tapped returns another client of c's server, already connected, so that f does not see the handshake.
func tapped(t *testing.T, c *redis.Client, f tap) *redis.Client {
	other := connect(t, c.Options().Addr)
	run(t, other, "ping")
	other.AddHook(f)
	return other
}
