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
	seen     map[string]lastSeen // by Standby.ID
}

type lastSeen struct {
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

// Sighting is a standby that a Tracker remembers.
type Sighting struct {
	Server   string `json:"server"`
	Timeline string `json:"timeline"`
	ID       string `json:"id"`
	Name     string `json:"name"`
}

// Sightings returns what the tracker remembers, in a fixed order.
func (t *Tracker) Sightings() (all []Sighting) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, server := range slices.Sorted(maps.Keys(t.servers)) {
		h := t.servers[server]
		for _, id := range slices.Sorted(maps.Keys(h.seen)) {
			if s := h.seen[id]; time.Since(s.at) <= remembered {
				all = append(all, Sighting{server, h.timeline, id, s.name})
			}
		}
	}
	return all
}

// Recall adds the sightings of another process as if they were made now, except those from before a known failover.
func (t *Tracker) Recall(all []Sighting) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range all {
		if s.Timeline >= t.servers[s.Server].timeline {
			t.historyOf(s.Server, s.Timeline).seen[s.ID] = lastSeen{s.Name, time.Now()}
		}
	}
}

// historyOf needs t.mu.
func (t *Tracker) historyOf(server, timeline string) history {
	if t.servers == nil {
		t.servers = map[string]history{}
	}
	h, known := t.servers[server]
	if !known || h.timeline != timeline { // one of the standbys is the primary now
		h = history{timeline, map[string]lastSeen{}}
		t.servers[server] = h
	}
	return h
}

func (t *Tracker) complete(server, timeline string, listed []Standby, now time.Time) []Standby {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.historyOf(server, timeline)
	for _, s := range listed {
		if s.Slot == "" && (s.Hidden || s.Flushed > 0) { // until it reports, it may be a backup, or about to take its slot
			h.seen[s.ID] = lastSeen{s.Name, now}
		}
	}
	maps.DeleteFunc(h.seen, func(_ string, s lastSeen) bool { return now.Sub(s.at) > remembered })
	for _, id := range slices.Sorted(maps.Keys(h.seen)) {
		if !slices.ContainsFunc(listed, func(s Standby) bool { return s.ID == id }) {
			listed = append(listed, Standby{ID: id, Name: h.seen[id].name})
		}
	}
	return listed
}
