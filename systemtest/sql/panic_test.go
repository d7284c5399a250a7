package sql

import (
	"fmt"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"ringside/internal/failpoint"
	"ringside/internal/rig"
)

// Promise P11: a panic ends one client, frees what that holds, and is logged and counted.
func TestAPanicEndsOnlyItsClient(t *testing.T) {
	t.Parallel()
	opened := openBankAt(t, true)
	injected := 0
	inject := func(name string, at failpoint.Point, victim func(b *bank, arm func())) {
		t.Run(name+" at "+string(at), func(t *testing.T) {
			b := opened.in(t)
			s := b.coordinator
			sqlBystander, redisBystander := connect(t, b.endpoint()), s.Client.Conn()
			defer redisBystander.Close()
			sqlBystander.exec(fmt.Sprintf("begin; insert into notes values (%d)", injected))
			id, err := redisBystander.ClientID(t.Context()).Result()
			rig.Must(t, err)

			injected++
			victim(b, func() { b.order(s, points{at: {Panic: true}}) })

			logged := regexp.MustCompile("panic: " + failpoint.Injected + string(at) + `.*failpoint\.At\(`)
			rig.Await(t, "the stack in the log", func() bool { return logged.MatchString(s.Printed()) })
			rig.Must(t, differ("the metric", fmt.Sprint(s.Metric("ringside_panics_total")), fmt.Sprint(injected)))
			sqlBystander.exec("commit")
			rig.Must(t, differ("another client", fmt.Sprint(redisBystander.ClientID(t.Context()).Val()),
				fmt.Sprint(id)))
			for shard := range b.shards {
				b.admin(shard, "begin; set local lock_timeout = '30s'; lock accounts, users in exclusive mode; commit")
			}
		})
	}

	inject("login", failpoint.SQLLogin, func(b *bank, arm func()) {
		arm()
		if _, err := pgx.Connect(b.Context(), b.endpoint()); err == nil {
			b.Fatal("the client has logged in")
		}
	})
	for _, at := range []failpoint.Point{failpoint.SQLPlanning, failpoint.SQLParsing, failpoint.SQLReceived} {
		inject("statement", at, func(b *bank, arm func()) {
			c := b.beginTransfer()
			c.exec("select pg_advisory_lock(34)") // the next case waits unless the session ends
			arm()
			b.audit(c.wantError("XX000", fmt.Sprintf("select 1 as %q", at)))
		})
	}
	for _, at := range []failpoint.Point{failpoint.SQLCalledBack, failpoint.Poisoned, failpoint.Prepared, failpoint.Decided} {
		inject("commit", at, func(b *bank, arm func()) {
			c := b.beginTransfer()
			arm()
			if committed := b.audit(c.wantError("08007", "commit")); committed != (at == failpoint.Decided) {
				b.Errorf("committed: %v", committed)
			}
			b.awaitNoDecision()
		})
	}

	// onRow sends a command about a new row whose name is "old".
	onRow := func(command string, at failpoint.Point, reply, then string) {
		inject(command, at, func(b *bank, arm func()) {
			s, key := b.coordinator, fmt.Sprint("user:", injected)
			connect(b, b.endpoint()).exec("insert into users values ($1, 'old')", injected)
			var args []any
			for word := range strings.FieldsSeq(strings.ReplaceAll(command, "key", key)) {
				args = append(args, word)
			}
			arm()
			if got := s.Try(args...); !strings.HasPrefix(got, reply) {
				b.Fatalf("got %s, want %s", got, reply)
			}
			s.Want(then, "GET", key)
		})
	}
	for _, at := range []failpoint.Point{failpoint.RedisMissed, failpoint.Leased, failpoint.Querying, failpoint.Filling} {
		onRow("GET key", at, "-ERR internal error", "old") // a load is shared, so it has no client of its own
	}
	onRow("SET key new", failpoint.Poisoned, "-NOREPLY", "old")
	onRow("SET key new", failpoint.Cleaning, "-NOREPLY", "new")
	onRow("DEL key key0000", failpoint.Acknowledging, "-NOREPLY", rig.NilReply)

	for _, at := range []failpoint.Point{failpoint.RedisSending, failpoint.RedisReplied, failpoint.RedisReceived} {
		inject("shared connection", at, func(b *bank, arm func()) {
			if ended := readThroughPanic(b, arm); ended != 1 && at != failpoint.RedisReceived {
				b.Errorf("%d clients were disconnected", ended)
			}
		})
	}
	t.Run("nested input", func(t *testing.T) {
		rig.Soak(t)
		sendNestedInput(opened.handle(t))
	})
}

// readThroughPanic has clients read keys of one server until each has had many replies after the first disconnection.
// It fails on a reply to another client's command, and returns how many were disconnected.
func readThroughPanic(b *bank, arm func()) int64 {
	s := b.coordinator
	var ended atomic.Int64
	var readers sync.WaitGroup
	for i := range 8 {
		key := fmt.Sprint("{panic}", i)
		s.Want("OK", "SET", key, key)
		readers.Go(func() {
			for after := 0; after < 50 && !b.Failed(); {
				switch got := s.Try("GET", key); {
				case strings.HasPrefix(got, "-NOREPLY"):
					ended.Add(1)
				case strings.HasPrefix(got, "-CACHEDOWN"):
				case got != key:
					b.Errorf("GET %s: %s", key, got)
				case ended.Load() > 0:
					after++
				}
			}
		})
	}
	arm()
	rig.Await(b, "a disconnected client", func() bool { return ended.Load() > 0 })
	readers.Wait()
	return ended.Load()
}

// sendNestedInput checks the limits that keep a stack from overflowing, which no recover could catch.
func sendNestedInput(c *cluster) {
	app := connect(c, c.endpoint())
	for _, around := range [][2]string{
		{"(", ")"}, {"abs(", ")"}, {"array[", "]"}, {"(select ", ")"}, {"- ", ""}, {"not ", ""}, {"", " + 1"},
		{"", "::int"}, {"", " is null"}, {"case when true then ", " end"}, {"", " union select 1"},
	} {
		nested := func(depth int) string {
			return "select " + strings.Repeat(around[0], depth) + "id" + strings.Repeat(around[1], depth) + " from users"
		}
		for _, depth := range []int{300, 8000} { // the second is deeper than a server goes
			if _, err := app.try(nested(depth)); app.IsClosed() {
				c.Fatalf("%d times %q: %v", depth, around, err)
			}
		}
		app.wantError("54001", nested(100_000))
	}
	const depth = 1 << 20
	app.want("1", "select 1 "+strings.Repeat("/* ", depth)+strings.Repeat("*/ ", depth))
	app.wantError("54000", "select from users where id = any('"+strings.Repeat("{", depth)+"')")
	c.First().Want("[]", "CONFIG", "GET", strings.Repeat("*?", depth))
}
