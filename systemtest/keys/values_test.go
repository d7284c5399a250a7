package keys

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/rig"
)

// A large list has 70,000 elements of 1,000 bytes: more than a hand-over carries by DUMP.
const largeElements, elementSize = 70_000, 1000

// smallValues make a key of each type, in its compact encoding. K stands for the key.
var smallValues = map[string][]string{
	"string":  {"SET K text\x00\xff"},
	"number":  {"SET K 12345"},
	"empty":   {"SET K "},
	"bitmap":  {"SETBIT K 100000 1"},
	"hll":     {"PFADD K a b c"},
	"list":    {"RPUSH K a b a 7"},
	"hash":    {"HSET K a 1 b two \x00 three"},
	"set":     {"SADD K a b c"},
	"intset":  {"SADD K 1 2 3"},
	"zset":    {"ZADD K 0.1 a -inf b +inf c 1e300 d"},
	"geo":     {"GEOADD K 13.361389 38.115556 Palermo"},
	"trimmed": {"XADD K 5-1 a 1", "XTRIM K MAXLEN 0"},
	"unread":  {"XGROUP CREATE K g $ MKSTREAM"},
	"stream": {
		"XADD K 1-1 a 1", "XADD K 2-1 b 2 b 3", "XADD K 3-1 c 3", "XADD K 4-1 d 4", "XADD K 5-1 e 5",
		"XGROUP CREATE K g1 0", "XGROUP CREATE K g2 2-1", "XGROUP CREATECONSUMER K g1 idle",
		"XREADGROUP GROUP g1 ann COUNT 4 STREAMS K >", "XREADGROUP GROUP g2 bob COUNT 1 STREAMS K >",
		"XACK K g1 1-1", "XCLAIM K g1 cy 0 2-1", "XDEL K 4-1",
	},
}

// longValues are repeated until the key has left its compact encoding. # stands for the number of the repetition.
var longValues = map[string]string{
	"long-string": "APPEND K #", "long-list": "RPUSH K #", "long-hash": "HSET K f# #", "long-set": "SADD K m#",
	"long-zset": "ZADD K # m#", "long-stream": "XADD K 1-# f #",
}

func queueLine(t *testing.T, pipe redis.Pipeliner, line, key string) {
	var args []any
	for word := range strings.SplitSeq(line, " ") {
		if word == "K" {
			word = key
		}
		args = append(args, word)
	}
	pipe.Do(t.Context(), args...)
}

// writeEveryType writes each value with a TTL and without, and a list of random elements. All names begin with prefix.
func writeEveryType(t *testing.T, client *redis.Client, prefix string, listLength int) {
	t.Helper()
	values := maps.Clone(smallValues)
	for name, line := range longValues {
		for n := range 1500 {
			values[name] = append(values[name], strings.ReplaceAll(line, "#", fmt.Sprint(n)))
		}
	}
	for name, lines := range values {
		pipe := client.Pipeline()
		for _, line := range lines {
			queueLine(t, pipe, line, prefix+name)
			queueLine(t, pipe, line, prefix+name+":ttl")
		}
		pipe.Expire(t.Context(), prefix+name+":ttl", 24*time.Hour)
		_, err := pipe.Exec(t.Context())
		rig.Must(t, err)
	}
	random := rand.NewChaCha8([32]byte{}) // so that DUMP cannot compress the list
	for range listLength / 1000 {
		elements := make([]string, 1000)
		for i := range elements {
			element := make([]byte, elementSize)
			_, _ = random.Read(element) // never fails
			elements[i] = string(element)
		}
		rig.Must(t, client.RPush(t.Context(), prefix+"large", elements).Err())
	}
	rig.Must(t, client.Expire(t.Context(), prefix+"large", 24*time.Hour).Err())
}

// A value is all that a client can tell of a key.
type value struct {
	kind, content string
	expiry        time.Duration // as PEXPIRETIME gives it
}

// readValues reads all keys.
func readValues(t *testing.T, client *redis.Client) map[string]value {
	t.Helper()
	keys, err := client.Keys(t.Context(), "*").Result()
	rig.Must(t, err)
	values := map[string]value{}
	for key, expiry := range expiryOf(t, client, keys) {
		kind, err := client.Type(t.Context(), key).Result()
		rig.Must(t, err)
		values[key] = value{kind, contentOf(t, client, key, kind), expiry}
	}
	return values
}

func contentOf(t *testing.T, client *redis.Client, key, kind string) string {
	t.Helper()
	show := func(reply any, err error) string {
		rig.Must(t, err)
		return fmt.Sprintf("%#v", reply)
	}
	ctx := t.Context()
	switch kind {
	case "string":
		return show(client.Get(ctx, key).Result())
	case "hash":
		return show(client.HGetAll(ctx, key).Result())
	case "set":
		return show(client.SMembersMap(ctx, key).Result())
	case "zset":
		return show(client.ZRangeWithScores(ctx, key, 0, -1).Result())
	case "stream":
		return streamContent(t, client, key) + show(client.Do(ctx, "XRANGE", key, "-", "+").Result())
	}
	digest := sha256.New()
	for from := int64(0); ; from += 5000 {
		page, err := client.LRange(ctx, key, from, from+4999).Result()
		rig.Must(t, err)
		if len(page) == 0 {
			return fmt.Sprintf("%x", digest.Sum(nil))
		}
		for _, element := range page {
			fmt.Fprintf(digest, "%d:%s", len(element), element)
		}
	}
}

// streamContent shows a stream's counters, groups, consumers and pending entries, with their delivery times and counts.
func streamContent(t *testing.T, client *redis.Client, key string) string {
	t.Helper()
	full, err := client.XInfoStreamFull(t.Context(), key, 100).Result()
	rig.Must(t, err)
	text := fmt.Sprintln(full.Length, full.LastGeneratedID, full.MaxDeletedEntryID, full.EntriesAdded)
	for _, g := range full.Groups {
		text += fmt.Sprintln(g.Name, g.LastDeliveredID, g.EntriesRead, g.Pending)
		for _, consumer := range g.Consumers {
			text += fmt.Sprintln(consumer.Name, consumer.Pending)
		}
	}
	return text
}

// sameExpiry guards H4: a key that has moved may expire a moment earlier, and never later.
func sameExpiry(before, after time.Duration) bool {
	return after == before || after > 0 && after < before && before-after < 10*time.Second
}

func wantSameValues(t *testing.T, got, want map[string]value) {
	t.Helper()
	wantSameKeys(t, "KEYS", slices.Collect(maps.Keys(got)), slices.Collect(maps.Keys(want)))
	for key, was := range want {
		if is := got[key]; is.kind != was.kind || is.content != was.content || !sameExpiry(was.expiry, is.expiry) {
			t.Errorf("%s is a %s until %v: %.600s\nwant a %s until %v: %.600s",
				key, is.kind, is.expiry, is.content, was.kind, was.expiry, was.content)
		}
	}
}
