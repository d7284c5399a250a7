package proxy

import (
	"bytes"
	"maps"
	"strconv"

	"ringside/internal/keyplace"
	"ringside/ring"
	"ringside/sidecar/topology"
)

// A cache server also sends keyspace notifications about what no client has done: about ringside's own keys, about the
// copies that a hand-over makes on a new owner, and about the purge on the source. A notification is passed on only if
// its server served the key when it sent it.

// notification is a keyspace notification taken apart. Its fields alias the message.
type notification struct {
	db         int
	key, event []byte
}

// parseNotification reads a message of __keyspace@0__:key, whose payload is the event, or of __keyevent@0__:event,
// whose payload is the key.
func parseNotification(channel, payload []byte) (n notification, ok bool) {
	rest, ofKey := bytes.CutPrefix(channel, []byte("__keyspace@"))
	if !ofKey {
		if rest, ok = bytes.CutPrefix(channel, []byte("__keyevent@")); !ok {
			return n, false
		}
	}
	number, name, found := bytes.Cut(rest, []byte("__:"))
	db, err := strconv.Atoi(string(number))
	if !found || err != nil || db < 0 || db >= topology.Databases {
		return n, false
	}
	if ofKey {
		return notification{db: db, key: name, event: payload}, true
	}
	return notification{db: db, key: payload, event: name}, true
}

// handoverID names a hand-over across topologies.
type handoverID struct {
	from  string
	since uint64
}

// ownership says which server serves which keys, at one point in a feed. The worker's routes cannot say that: they are
// ahead of a feed that has messages to read, and behind the marker until the next poll. So a feed takes over the
// worker's ownership at the reply to a PING, and a switch at the driver's announcement, which comes earlier.
type ownership struct {
	keys  keyplace.Map
	ended map[handoverID]topology.Step // Handed or Cancelled
}

// ownership returns the one by which the worker routes.
func (rc *ringChange) ownership() ownership {
	o := ownership{keys: rc.worker.routes.keys, ended: map[handoverID]topology.Step{}}
	if rc.gate != nil {
		for _, h := range rc.gate.handovers {
			if h.step >= topology.Handed {
				o.ended[handoverID{h.From, h.Since}] = h.step
			}
		}
	}
	return o
}

// reach takes an announcement. Cancelled takes Handed back: a new owner hears of the switch before it is final.
func (o *ownership) reach(a topology.Announcement) {
	id := handoverID{a.From, a.Since}
	o.ended[id] = max(o.ended[id], a.Step)
}

// advance takes over a later ownership, and keeps the announcements that it has not caught up with.
func (o *ownership) advance(later ownership) {
	t := later.keys.Topology()
	maps.DeleteFunc(o.ended, func(id handoverID, _ topology.Step) bool {
		for _, h := range t.Handovers {
			if id == (handoverID{h.From, h.Since}) {
				return false
			}
		}
		return id.since <= t.Epoch
	})
	maps.Copy(o.ended, later.ended)
	o.keys = later.keys
}

// parties returns the name of a key's owner once any hand-over is done, and that hand-over, or nil. The name is empty
// if there is no owner.
func (o *ownership) parties(db int, vnode uint16, key []byte) (owner string, moving *topology.Handover) {
	t := o.keys.Topology()
	i, n := o.keys.Place(vnode, o.keys.OriginOf(key))
	if db > 0 {
		i, n = t.DatabaseOf(db), t.DatabaseHandover(db)
	}
	if i != ring.None {
		owner = t.Caches[i].Name
	}
	if n >= 0 {
		moving = &t.Handovers[n]
	}
	return owner, moving
}

// passes reports whether a message of the feed's server is for clients.
func (f *feed) passes(channel, payload []byte) bool {
	n, ok := parseNotification(channel, payload)
	if !ok {
		return true
	}
	if n.db == 0 && isOurs(n.key) {
		return false
	}
	w, server := f.hub.worker, f.key.name
	to := w.route(n.key)
	owner, moving := f.owners.parties(n.db, to.vnode, n.key)
	switch copies := f.owners.keys.Topology().Format() > topology.Format1; {
	case moving == nil:
		// A database gets its server with its first command, of which another sidecar may have heard first.
		return server == owner || owner == "" || !copies
	case !copies:
		// A key is carried by RESTORE and UNLINK, from the hold on and amid clients' commands.
		if h := w.change.handoverOf(to); server == moving.From {
			return string(n.event) != "del" || h != nil && h.step == topology.Open
		}
		return server == owner && string(n.event) != "restore"
	case f.owners.ended[handoverID{moving.From, moving.Since}] == topology.Handed:
		return server == owner
	}
	return server == moving.From
}
