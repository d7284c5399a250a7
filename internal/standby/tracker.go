package standby

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
)

// remembered is for how long a standby without a slot is expected back. Nothing on the server tells one that was
// removed from one that is cut off.
const remembered = 10 * time.Minute

// Tracker remembers standbys without a slot, of which a server keeps no trace while they are disconnected. The zero
// value is ready. Safe for concurrent use.
type Tracker struct {
	mu      sync.Mutex
	servers map[string]history
}

type history struct {
	timeline string
	seen     map[string]sighting // by Standby.ID
}

type sighting struct {
	name string
	at   time.Time
}

// List is the package's List for the named server, followed by the standbys that have disconnected lately. It also
// returns the server's timeline.
func (t *Tracker) List(ctx context.Context, conn *pgx.Conn, server string) ([]Standby, string, error) {
	id, err := timeline(ctx, conn)
	if err != nil {
		return nil, "", err
	}
	listed, err := List(ctx, conn)
	if err != nil {
		return nil, "", err
	}
	return t.complete(server, id, listed, time.Now()), id, nil
}

func (t *Tracker) complete(server, timeline string, listed []Standby, now time.Time) []Standby {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.servers == nil {
		t.servers = map[string]history{}
	}
	h, known := t.servers[server]
	if !known || h.timeline != timeline { // one of the standbys is the primary now
		h = history{timeline, map[string]sighting{}}
		t.servers[server] = h
	}
	for _, s := range listed {
		if s.Slot == "" && (s.Hidden || s.Flushed > 0) { // until it reports, it may be a backup, or about to take its slot
			h.seen[s.ID] = sighting{s.Name, now}
		}
	}
	maps.DeleteFunc(h.seen, func(_ string, s sighting) bool { return now.Sub(s.at) > remembered })
	for _, id := range slices.Sorted(maps.Keys(h.seen)) {
		if !slices.ContainsFunc(listed, func(s Standby) bool { return s.ID == id }) {
			listed = append(listed, Standby{ID: id, Name: h.seen[id].name})
		}
	}
	return listed
}
