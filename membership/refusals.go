package membership

import (
	"cmp"
	"maps"
	"net"
	"slices"
	"strconv"
	"time"
)

const (
	maxRefusals = 256
	refusalLife = 2 * time.Minute
)

// Refusal is a sidecar that Callbacks.Admit has refused.
type Refusal struct {
	Name   string
	Addr   string // host:port that it gossips on
	Reason string // the text of Admit's error
}

// peerKey tells sidecars apart: those of different clusters may share a name.
type peerKey struct{ name, addr string }

func (s sighting) key() peerKey {
	return peerKey{s.name, net.JoinHostPort(s.ip.String(), strconv.Itoa(int(s.port)))}
}

type refusal struct {
	reason string
	at     time.Time // when it was last refused
	logged bool
}

// refusals holds the latest refusal of each peer, maxRefusals at most. Its owner guards it.
type refusals map[peerKey]refusal

// add notes a refusal. When the map is full, the oldest entry goes.
func (r refusals) add(peer peerKey, why error, now time.Time) {
	old, known := r[peer]
	if !known && len(r) >= maxRefusals {
		delete(r, slices.MinFunc(slices.Collect(maps.Keys(r)), func(a, b peerKey) int { return r[a].at.Compare(r[b].at) }))
	}
	reason := why.Error()
	r[peer] = refusal{reason: reason, at: now, logged: old.logged && old.reason == reason}
}

// list drops the expired entries and returns the others, sorted.
func (r refusals) list(now time.Time) []Refusal {
	maps.DeleteFunc(r, func(_ peerKey, e refusal) bool { return now.Sub(e.at) > refusalLife })
	var out []Refusal
	for peer, e := range r {
		out = append(out, Refusal{Name: peer.name, Addr: peer.addr, Reason: e.reason})
	}
	slices.SortFunc(out, func(a, b Refusal) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Addr, b.Addr)) })
	return out
}

// Refused returns the sidecars that Admit has refused in the last two minutes and that have not been admitted since,
// sorted by name and address; 256 at most. Suspended members are among them. The slice is the caller's.
func (g *Gossip) Refused() []Refusal {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.refusals.list(time.Now())
}

// warnOfRefusals logs one line for the refusals that are new, and reports whether there were any. The delegates leave
// this to the review loop, because a slow logger must not hold mu.
func (g *Gossip) warnOfRefusals() bool {
	var fresh []Refusal
	g.mu.Lock()
	for _, r := range g.refusals.list(time.Now()) {
		peer := peerKey{r.Name, r.Addr}
		if e := g.refusals[peer]; !e.logged {
			e.logged = true
			g.refusals[peer], fresh = e, append(fresh, r)
		}
	}
	g.mu.Unlock()
	if len(fresh) == 0 {
		return false
	}
	r := fresh[0]
	g.log.Warn("a sidecar is refused", "peer", r.Name, "addr", r.Addr, "reason", r.Reason, "others", len(fresh)-1)
	return true
}
