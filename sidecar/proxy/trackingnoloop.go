package proxy

import (
	"bytes"
	"crypto/sha256"

	"ringside/resp"
)

// NOLOOP asks for no invalidations of a client's own writes. On a shared connection the server cannot tell whose a
// write is, so the proxy leaves one out only where no other writer's can be lost with it:
//
//   - A command that changes its key whenever it succeeds ends the client's claim, as it would on Redis.
//   - While no other client has armed reads on the connection, the server's own NOLOOP is on for the command.
//   - In BCAST mode one report may stand for several writes. It is left out if the key has the client's value.

// ownWrites is what a client with NOLOOP has written.
type ownWrites struct {
	// pending: a write that the proxy has counted on may still fail.
	pending bool
	// values are those that a client in BCAST mode has set, until the key is reported.
	values map[string]ownValue
}

type ownValue struct {
	db     int
	digest [sha256.Size]byte
}

// maxOwnValues bounds ownWrites.values. Further writes are reported.
const maxOwnValues = 1024

// certainWrites returns the positions of the keys that a call changes unless it fails. With sets, it makes each key the
// string that follows it.
func certainWrites(name string, args [][]byte) (keys []int, sets bool) {
	switch name {
	case "mset":
		for i := 1; i+1 < len(args); i += 2 {
			keys = append(keys, i)
		}
		return keys, true
	case "set":
		for i := 3; i < len(args); i++ {
			switch string(bytes.ToLower(args[i])) {
			case "ex", "px":
				i++
			case "get", "keepttl":
			default: // a condition, or a time that may be past
				return nil, false
			}
		}
		return []int{1}, true
	case "getset":
		return []int{1}, true
	case "setex", "psetex", "append", "incr", "decr", "incrby", "decrby", "incrbyfloat",
		"hset", "hmset", "hincrby", "hincrbyfloat", "lpush", "rpush":
		return []int{1}, false
	}
	return nil, false
}

// noteWrites takes note of a command that a tracking client has sent.
func (k *tracker) noteWrites(c *command, args [][]byte) {
	t := k.call.by
	if !t.noLoop {
		return
	}
	keys, sets := certainWrites(c.info.Name, args)
	for _, i := range keys {
		switch own := &t.own; {
		case !t.bcast:
			own.pending = k.table.remove(t.claims[string(args[i])]) || own.pending
		case sets && len(own.values) < maxOwnValues && t.hasPrefixOf(string(args[i])):
			if own.values == nil {
				own.values = map[string]ownValue{}
			}
			own.values[string(args[i])], own.pending = ownValue{t.client.db, sha256.Sum256(args[i+1])}, true
		}
	}
}

// gotError is told that a request is about to be answered with an error. If that may be a write that noteWrites has
// counted on, its client is flushed. cl may be nil.
func (k *tracker) gotError(cl *client) {
	if cl == nil {
		return
	}
	if t := cl.tracking(); t != nil && t.own.pending {
		k.flush(t)
	}
}

// beginQuiet turns the server's NOLOOP on for the present command, if no other client can lose an invalidation by it.
func (k *tracker) beginQuiet(u *upstream) {
	call := &k.call
	if !call.by.noLoop || !call.writes || u.redirect == nil {
		return
	}
	for t := range k.clients {
		if _, read := t.via[u]; read && t != call.by && len(t.claims) > 0 {
			return
		}
	}
	k.sendRedirect(u, "NOLOOP")
	call.quiet = append(call.quiet, u)
}

func (k *tracker) endQuiet() {
	for _, u := range k.call.quiet {
		if u.redirect != nil {
			k.sendRedirect(u)
		}
	}
}

// checksOwnWrite reports whether a key that has changed may be left out of a broadcast, because the client has set it.
// The key is read then, and reported by itself if it has another value.
func (k *tracker) checksOwnWrite(t *tracking, key string) bool {
	w := k.worker
	value, set := t.own.values[key]
	if !set {
		return false
	}
	delete(t.own.values, key)
	if value.db == 0 {
		if isRow, _ := w.server.keyspaces.Match(w.hasher, []byte(key), &w.key); isRow {
			return false
		}
	}
	u, err := w.owner(w.routeIn(value.db, []byte(key)), t.client.proto)
	if err != nil || !u.ready || w.change.gate != nil {
		return false
	}
	u.sendGet([]byte(key), errand(&valueCheck{by: t, key: key, digest: value.digest}), 0)
	return true
}

// valueCheck is the task of checksOwnWrite.
type valueCheck struct {
	by     *tracking
	key    string
	digest [sha256.Size]byte
}

// replied implements task.
func (c *valueCheck) replied(w *worker, _ *upstream, _ int32, frame []byte) {
	if value, ok := resp.BulkOf(frame); !ok || sha256.Sum256(value) != c.digest {
		c.refused(w, 0, nil)
	}
}

// refused implements task.
func (c *valueCheck) refused(*worker, int32, error) {
	if c.by.client.tracking() == c.by {
		c.by.notify(notice{keys: []string{c.key}})
	}
}
