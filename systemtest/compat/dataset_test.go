package compat

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// An entry is one key: the commands that write it, and the command that reads it with its right reply.
type entry struct {
	db     int
	writes []string
	read   string
	want   string
}

// A dataset is what a test expects the cluster to hold.
type dataset []entry

func newEntry(read, want string, writes ...string) entry {
	return entry{writes: writes, read: read, want: want}
}

// send sends a command, whose arguments have no spaces, once.
func send(c *rig.RedisClient, command string) (reply string) {
	var args []any
	for arg := range strings.FieldsSeq(command) {
		args = append(args, arg)
	}
	return c.Try(args...)
}

func isError(reply string) bool { return strings.HasPrefix(reply, "-") }

// plainKeys has n keys of each type, named after the group. Another value overwrites the same keys.
func plainKeys(group, value string, n int) (d dataset) {
	for i := range n {
		id := group + strconv.Itoa(i)
		fill := strings.NewReplacer("$id", id, "$value", value+"-"+id).Replace
		add := func(read, want string, writes ...string) {
			for i := range writes {
				writes[i] = fill(writes[i])
			}
			d = append(d, newEntry(fill(read), fill(want), writes...))
		}
		add("GET string:$id", "$value", "SET string:$id $value")
		add("HGETALL hash:{$id}", "[f $value]", "HSET hash:{$id} f $value")
		add("LRANGE list:{$id} 0 -1", "[a $value]", "RPUSH list:{$id} a $value", "LTRIM list:{$id} -2 -1")
		add("SMEMBERS set:$id", "[$value]", "DEL set:$id", "SADD set:$id $value")
		add("ZRANGE zset:$id 0 -1 WITHSCORES", "[$value 7]", "DEL zset:$id", "ZADD zset:$id 7 $value")
		add("GET session:$id", "$value", "SET session:$id $value EX 3600")
		// XX answers 0 for a key that has lost its TTL. The reply of TTL itself would depend on the clock.
		add("EXPIRE session:$id 3600 XX", "1")
	}
	return d
}

// inDatabase1 has the same keys in database 1, which is whole.
func (d dataset) inDatabase1() dataset {
	d = slices.Clone(d)
	for i := range d {
		d[i].db = 1
	}
	return d
}

// nearKey is a plain key with the prefix for which storeFormat2 turns the near cache on.
func nearKey(name, value string) dataset {
	return dataset{newEntry("GET near:"+name, value, "SET near:"+name+" "+value)}
}

// rows has n users and n orders with ids from first, and a deleted user. Another value overwrites the same rows.
func rows(first int, value string, n int) (d dataset) {
	for id := first; id < first+n; id++ {
		user, order := fmt.Sprintf("user:%d", id), fmt.Sprintf("order:tenant%d:%d", id%5, id)
		text := fmt.Sprintf("%s-%d", value, id)
		d = append(d,
			newEntry("HGET "+user+" name", text, fmt.Sprintf(`SET %s {"name":%q}`, user, text)),
			newEntry("HGET "+order+" item", text, "HSET "+order+" item "+text))
	}
	deleted := fmt.Sprintf("user:%d", first+n)
	return append(d, newEntry("GET "+deleted, rig.NilReply, "HSET "+deleted+" name gone", "DEL "+deleted))
}

// loadedRows are the rows that were put into the shards directly, and that no test writes.
func loadedRows() (d dataset) {
	for id := 1; id <= loadedUsers; id++ {
		d = append(d, newEntry(fmt.Sprintf("HGET user:%d name", id), fmt.Sprintf("user %d", id)))
	}
	return d
}

// data has n plain keys of each type and, where there are shards, rows. Groups, from 1, have no key in common.
// Format 2 adds keys of a whole database and a near key.
func (c *cluster) data(group int, value string, n int) dataset {
	name := fmt.Sprintf("g%d-", group)
	d := plainKeys(name, value, n)
	if c.format >= 2 {
		d = slices.Concat(d, plainKeys(name, "whole-"+value, 2).inDatabase1(), nearKey(name, value))
	}
	if c.catalog {
		d = slices.Concat(d, rows(1000*group, value, n))
	}
	return d
}

// loaded is what the cluster holds before a test writes.
func (c *cluster) loaded() dataset {
	if c.catalog {
		return loadedRows()
	}
	return nil
}

// each calls visit with each entry and a client of its database.
func (d dataset) each(t *testing.T, s *rig.Sidecar, visit func(entry, *rig.RedisClient)) {
	t.Helper()
	clients := []*rig.RedisClient{s.RedisClient, rig.DialRedis(t, s.Redis, 1)}
	defer clients[1].Client.Close()
	for _, e := range d {
		visit(e, clients[e.db])
	}
}

func (d dataset) write(t *testing.T, s *rig.Sidecar) {
	t.Helper()
	d.each(t, s, func(e entry, c *rig.RedisClient) {
		t.Helper()
		for _, command := range e.writes {
			if reply := send(c, command); isError(reply) {
				t.Fatalf("%q through %s: %s", command, s.Name, reply)
			}
		}
	})
}

// check reads everything once through each sidecar, which leaves the rows cached.
func (d dataset) check(t *testing.T, sidecars ...*rig.Sidecar) {
	t.Helper()
	for _, s := range sidecars {
		var wrong []string
		d.each(t, s, func(e entry, c *rig.RedisClient) {
			if got := send(c, e.read); got != e.want {
				wrong = append(wrong, fmt.Sprintf("%q: got %s, want %s", e.read, got, e.want))
			}
		})
		if len(wrong) > 0 {
			t.Fatalf("%d of %d replies of %s are wrong, first of all %s", len(wrong), len(d), s.Name, wrong[0])
		}
	}
}
