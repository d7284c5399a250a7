package rest

import (
	"context"
	"log/slog"
	"time"

	"ringside/internal/wait"
	"ringside/sidecar/topology"
)

// beginSQL lets a shard's rest begin if it can, and gives its name.
const beginSQL = `select pg_catalog.convert_to('ringside.' || ringside.begin_rest(), 'UTF8')`

// A shard that does not rest is asked again after a pause that grows, and only while statements go to it.
const (
	firstPause = 250 * time.Millisecond
	lastPause  = 5 * time.Second
)

// answerPatience is how long an answer is worth waiting for.
const answerPatience = 500 * time.Millisecond

// Loop is what Shards needs of a task.Runner.
type Loop interface {
	Now() time.Time
	Go(func(context.Context))
	Submit(func()) bool
}

// Query runs a statement that gives one bytea, in a session of the sidecar's own. It is called off the loop.
type Query func(ctx context.Context, shard, sql string) ([]byte, error)

// Shards knows which shards rest. A wrong belief costs a repeated batch, or some checks.
type Shards struct {
	loop   Loop
	query  Query
	log    *slog.Logger
	byName map[string]*belief
}

// belief is what is known of one shard.
type belief struct {
	topology *topology.Topology // of the fence
	fence    *Fence
	restsAs  string // the name that the shard has given last; empty: none

	asking   bool
	askedAt  time.Time
	failures int // answers in a row that were of no use
	notUntil time.Time
}

// NewShards does no I/O. Without a query no shard is believed to rest.
func NewShards(loop Loop, query Query, log *slog.Logger) *Shards {
	return &Shards{loop: loop, query: query, log: log, byName: map[string]*belief{}}
}

// Fence returns the fence for what t gives a shard, or nil unless the shard is believed to rest so.
func (s *Shards) Fence(t *topology.Topology, shard string) *Fence {
	b := s.beliefOf(t, shard)
	if b.restsAs == b.fence.name {
		return b.fence
	}
	if s.query != nil && !b.asking && !s.loop.Now().Before(b.notUntil) {
		s.ask(shard, b)
	}
	return nil
}

// Expects reports whether Fence returns nil only for want of an answer that is about to come.
func (s *Shards) Expects(t *topology.Topology, shard string) bool {
	if s.Fence(t, shard) != nil {
		return false
	}
	b := s.byName[shard]
	return b.asking && s.loop.Now().Sub(b.askedAt) < answerPatience
}

func (s *Shards) beliefOf(t *topology.Topology, shard string) *belief {
	b := s.byName[shard]
	if b == nil {
		b = &belief{}
		s.byName[shard] = b
	}
	if b.topology != t {
		b.topology = t
		if name := nameOf(t, shard); b.fence == nil || b.fence.name != name {
			b.fence, b.failures, b.notUntil = newFence(name), 0, time.Time{}
		}
	}
	return b
}

func (s *Shards) ask(shard string, b *belief) {
	b.asking, b.askedAt = true, s.loop.Now()
	s.loop.Go(func(ctx context.Context) {
		name, err := s.query(ctx, shard, beginSQL)
		if err != nil { // as for a shard whose schema is older
			s.log.Debug("the shard's rest has not begun", "shard", shard, "error", err)
		}
		s.loop.Submit(func() { b.take(string(name), s.loop.Now()) })
	})
}

func (b *belief) take(name string, now time.Time) {
	b.asking, b.restsAs = false, name
	if name == b.fence.name {
		b.failures = 0
	}
	b.failures++
	b.notUntil = now.Add(wait.BackoffAfter(b.failures, firstPause, lastPause))
}

// ended takes a shard's word that it does not rest under a fence's name.
func (s *Shards) ended(shard string, f *Fence) {
	if b := s.byName[shard]; b.restsAs == f.name {
		b.restsAs = ""
	}
}
