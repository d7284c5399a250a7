package admin

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"time"
)

// Balancer switches and shows the balancer. The functions are called by many goroutines; each ends within ctx. Their
// errors are a *topology.Refusal, or say why it could not be done now. The route of a function that is nil answers 501.
type Balancer struct {
	Status func(ctx context.Context) (BalancerStatus, error) // asks the catalog and all sidecars
	Switch func(ctx context.Context, on bool) (BalancerStatus, error)
}

// BalancerStatus is the answer of /balancer, /balancer/on and /balancer/off.
type BalancerStatus struct {
	On      bool          `json:"on"`
	Sidecar string        `json:"sidecar"` // the one that acts; empty: none does
	State   BalancerState `json:"state"`
	Why     string        `json:"why"` // what it does or waits for, in a clause
	Shards  []ShardLoad   `json:"shards"`
	Load    LoadSurvey    `json:"load"` // what Shards rests on
	// LastMove is the last move that it has started since it was switched on. It may still be under way when it is off.
	LastMove *BalancerMove `json:"last_move"`
	Hot      []HotSpot     `json:"hot"`
}

// BalancerState is what the balancer does, in a word.
type BalancerState string

// The states of the balancer.
const (
	BalancerOff      BalancerState = "off"
	BalancerIdle     BalancerState = "idle" // the load is too low to matter
	BalancerBalanced BalancerState = "balanced"
	BalancerWatching BalancerState = "watching" // a shard is above its share, but not for long enough
	BalancerMoving   BalancerState = "moving"
	BalancerWaiting  BalancerState = "waiting" // something is in the way
	BalancerPaused   BalancerState = "paused"  // its last move was refused, has failed or was cancelled
)

// The kinds of the balancer's warnings.
const (
	// Warning: a key is too hot for any move to help.
	BalancerHotKey ProblemKind = "key_hot"
	// Warning: the balancer's moves are refused or fail.
	BalancerFailing ProblemKind = "balancer_failing"
)

// ShardLoad is the load of a shard: rows loaded and written a second, by all sidecars.
type ShardLoad struct {
	Name   string  `json:"name"`
	Weight uint32  `json:"weight"`
	Load   float64 `json:"load"`
	Share  float64 `json:"share"` // what its weight gives it of the load of the shards that have one
	Fixed  float64 `json:"fixed"` // that of Load which is for overrides and home tables
}

// LoadSurvey says whose requests a figure of load counts.
type LoadSurvey struct {
	Sidecars int      `json:"sidecars"` // how many have answered
	Silent   []string `json:"silent"`   // the others
	Seconds  float64  `json:"seconds"`  // how far back it reaches
}

// NewLoadSurvey returns a LoadSurvey whose list is empty rather than null in JSON.
func NewLoadSurvey(sidecars int, silent []string, seconds float64) LoadSurvey {
	return LoadSurvey{Sidecars: sidecars, Silent: append([]string{}, silent...), Seconds: seconds}
}

// String says the same in a sentence.
func (l LoadSurvey) String() string {
	text := fmt.Sprintf("the load is that of the last %.0f s; %d of %d sidecars answered",
		l.Seconds, l.Sidecars, l.Sidecars+len(l.Silent))
	if len(l.Silent) > 0 {
		text += ", and the load of " + FewNames(l.Silent) + " is missing"
	}
	return text
}

// BalancerMove is a move that the balancer has started.
type BalancerMove struct {
	ID      int64     `json:"id"`
	State   string    `json:"state"` // running, done, cancelled or failed
	What    string    `json:"what"`  // how many vnodes go where
	Why     string    `json:"why"`   // it has failed
	Started time.Time `json:"started"`
}

// HotSpot is load that is more than a shard's share, and that no move of vnodes can divide: that of one shard key, or
// of the home tables.
type HotSpot struct {
	Key      string  `json:"key,omitempty"` // the row that gets most of the shard key's requests, if one does
	ShardKey string  `json:"shard_key,omitempty"`
	Vnode    uint16  `json:"vnode"`
	Home     bool    `json:"home,omitempty"` // it is the home tables, and has no key or vnode
	Shard    string  `json:"shard"`
	Load     float64 `json:"load"`  // requests a second
	Share    float64 `json:"share"` // of the shard
	What     string  `json:"what"`
	Cure     string  `json:"cure"`
}

// Problem returns the hot spot as a warning.
func (h HotSpot) Problem() Problem {
	return Problem{
		Kind: BalancerHotKey, Subject: cmp.Or(h.Key, h.ShardKey), What: h.What, Cure: h.Cure,
		Detail: fmt.Sprintf("%.0f requests a second, and the share of shard %s is %.0f", h.Load, h.Shard, h.Share),
	}
}

const balancerPath = "/balancer"

// balancerOrders are the switches of the balancer, by path.
func (s *Server) balancerOrders() map[string]order {
	switchTo := func(on bool) order {
		return order{`{}`, changeWithin, withBody(func(ctx context.Context, _ struct{}) (any, error) {
			if s.deps.Balancer.Switch == nil {
				return nil, errNotOffered
			}
			return withLists(s.deps.Balancer.Switch(ctx, on))
		})}
	}
	return map[string]order{balancerPath + "/on": switchTo(true), balancerPath + "/off": switchTo(false)}
}

// serveBalancer is /balancer.
func (s *Server) serveBalancer(w http.ResponseWriter, r *http.Request) {
	s.serveShards(w, r, requestWithin, func(ctx context.Context) (any, error) {
		if s.deps.Balancer.Status == nil {
			return nil, errNotOffered
		}
		return withLists(s.deps.Balancer.Status(ctx))
	})
}

// withLists makes the lists of a status [] in JSON, not null.
func withLists(b BalancerStatus, err error) (BalancerStatus, error) {
	b.Shards, b.Hot = append([]ShardLoad{}, b.Shards...), append([]HotSpot{}, b.Hot...)
	b.Load.Silent = append([]string{}, b.Load.Silent...)
	return b, err
}
