package keys

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/rig"
)

// A subscriber of one sidecar hears what a client of the other does while keys change their servers: each message once
// and in order, and no notification about a copy or a purge.
func TestSubscribersHearOnlyClientsWhileKeysMove(t *testing.T) {
	t.Parallel()
	for db, changes := range [][]string{
		{"cache weight c1 0", "cache weight c1 1", "cache weight c2 0"},
		{"database move 1 --to c1", "database move 1 --to c2"},
	} {
		t.Run(fmt.Sprint("database ", db), func(t *testing.T) {
			if db != 0 {
				rig.Soak(t)
			}
			t.Parallel()
			ctx := t.Context()
			c := startCluster(t, layout{servers: 2, sidecars: 2, redisArgs: []string{"--notify-keyspace-events", "EA"}})
			writer := c.database(db)
			for i := range 200 {
				rig.Must(t, writer.Set(ctx, fmt.Sprint("resting:", i), i, 0).Err())
			}
			subscriber := c.Sidecars[1].Client.PSubscribe(ctx, "*")
			defer subscriber.Close()
			_, err := subscriber.ReceiveTimeout(ctx, rig.Limit)
			rig.Must(t, err)

			var wantMessages, wantEvents []string
			write := func() {
				n := len(wantMessages)
				key := fmt.Sprint("key:", n)
				_, err := writer.Pipelined(ctx, func(p redis.Pipeliner) error {
					p.Set(ctx, key, "v", 0)
					p.Del(ctx, key)
					for i := n; i < n+3; i++ {
						wantMessages = append(wantMessages, fmt.Sprint("channel", i%7, " ", i))
						p.Publish(ctx, fmt.Sprint("channel", i%7), i)
					}
					return nil
				})
				rig.Must(t, err)
				wantEvents = append(wantEvents, fmt.Sprintf("__keyevent@%d__:set %s", db, key),
					fmt.Sprintf("__keyevent@%d__:del %s", db, key))
			}
			var messages, events []string
			hear := func() {
				for len(messages) < len(wantMessages) || len(events) < len(wantEvents) {
					said, err := subscriber.ReceiveTimeout(ctx, rig.Limit)
					rig.Must(t, err)
					m := said.(*redis.Message)
					if line := m.Channel + " " + m.Payload; strings.HasPrefix(line, "channel") {
						messages = append(messages, line)
					} else {
						events = append(events, line)
					}
				}
			}
			for _, change := range rig.Size(changes[:1], changes) {
				end, ended := c.asked.Begin(strings.Fields(change+" --wait")...), make(chan struct{})
				go func() { end(); close(ended) }()
				for moving := true; moving; hear() {
					select {
					case <-ended:
						moving = false
					case <-time.After(rig.Size(writePause, time.Millisecond)):
					}
					for range 5 {
						write()
					}
				}
				end().Succeeds()
				c.awaitRest()
			}
			if !slices.Equal(messages, wantMessages) {
				t.Errorf("%d messages are not the %d that were published, in their order", len(messages), len(wantMessages))
			}
			wantSameKeys(t, "the notifications", events, wantEvents)
		})
	}
}
