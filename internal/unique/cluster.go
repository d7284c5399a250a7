package unique

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ringside/internal/panics"
	"ringside/ring"
	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

// Shards is implemented by origin.UniqueShards.
type Shards interface {
	Call(ctx context.Context, shard string, c origin.UniqueCall, queueLimit time.Duration) ([]byte, error)
	Needs(ctx context.Context, shard string, except []byte, epoch uint64) ([]origin.EndpointNeed, error)
	IDBound(shard string, sequence uint32) int64
}

// Cluster is what all writers of a sidecar share. It is safe for concurrent use.
type Cluster struct {
	IDs IDs

	shards     Shards
	marks      marks
	key        []byte
	scope      atomic.Pointer[Scope]
	registered sync.Map // by shard: when Needs last registered the key
}

// New does no I/O.
func New(shards Shards) *Cluster {
	c := &Cluster{shards: shards, key: []byte(rand.Text())}
	c.IDs.cluster = c
	return c
}

// Scope is what one topology means for the constraints. It is immutable.
type Scope struct {
	Topology *topology.Topology
	// Shards are those that own rows, in the topology's order. That order decides which of two writers yields.
	Shards []string

	cluster *Cluster
	except  []string
	shares  map[string]share
	refuse  []byte // see Watch
}

// share is the shard keys of one shard.
type share struct {
	vnodes     []byte // a bitmap
	here, away []string
}

// Applies reports whether the shards of t must be ready to enforce constraints, as they may get rows at any time.
// Every sidecar must take part, so older formats keep each shard's own rule.
func Applies(t *topology.Topology) bool { return t.Format() >= topology.Format3 && len(t.Shards) > 1 }

// Scope returns nil unless Applies. c may be nil. It allocates only at the first call for a topology.
func (c *Cluster) Scope(t *topology.Topology) *Scope {
	if c == nil || !Applies(t) {
		return nil
	}
	return c.Survey(t)
}

// Survey is Scope for a search for duplicates, which a cluster of any format can have.
func (c *Cluster) Survey(t *topology.Topology) *Scope {
	s := c.scope.Load()
	if s == nil || s.Topology != t {
		s = c.newScope(t)
		c.scope.Store(s)
	}
	return s
}

func (c *Cluster) newScope(t *topology.Topology) *Scope {
	s := &Scope{Topology: t, cluster: c, except: slices.Clone(t.PerShard()), shares: map[string]share{}}
	for _, table := range t.Tables() {
		if table.Kind.OnHome() && table.Step != "" { // it may have its guard, but all its rows count on the home shard
			s.except = append(s.except, table.Name)
		}
	}
	for _, shard := range t.Shards {
		owned, of := t.Owned(shard.Name), share{vnodes: make([]byte, ring.Vnodes/8)}
		for _, vnode := range owned {
			of.vnodes[vnode/8] |= 0x80 >> (vnode % 8)
		}
		for _, o := range t.Overrides {
			if o.Shard == shard.Name {
				of.here = append(of.here, o.ShardKey)
			} else {
				of.away = append(of.away, o.ShardKey)
			}
		}
		if s.shares[shard.Name] = of; len(owned)+len(of.here) > 0 {
			s.Shards = append(s.Shards, shard.Name)
		}
	}
	if s.refuse = encode(watch{Mode: "refuse", Except: s.except}); s.Alone() {
		s.refuse = encode(watch{Mode: "alone", Except: s.except})
	}
	return s
}

// Alone reports whether the home shard owns all rows, so that its own indexes are enough. A writer must have that
// confirmed behind its statement. Otherwise:
//
//  1. The first rows move to s2. B's sidecar hears of it, and A's does not.
//  2. B writes a value on s2, and probes s1.
//  3. A writes it on s1.
func (s *Scope) Alone() bool { return s.Topology.HomeOwnsAll() }

// Spread reports whether several shards own rows. Otherwise no write needs a probe.
func (s *Scope) Spread() bool { return len(s.Shards) > 1 }

// Excepts reports whether an index or a table, given as schema.name, is left alone.
func (s *Scope) Excepts(name string) bool { return slices.Contains(s.except, name) }

// watch is the argument of ringside.watch_unique.
type watch struct {
	Mode      string   `json:"mode"`
	Except    []string `json:"except,omitempty"`
	Relations []string `json:"relations,omitempty"`
	Fresh     []string `json:"fresh,omitempty"`
}

// Watch returns the argument of origin.WatchUniqueSQL for a statement whose rows are to be taken. relations are the
// quoted names of the indexes that it is known to write. fresh are those, as schema.name, in which the rows that it
// inserts cannot conflict.
func (s *Scope) Watch(relations, fresh []string) []byte {
	return encode(watch{Mode: "note", Except: s.except, Relations: relations, Fresh: fresh})
}

// Refuse is Watch for a statement that is to fail if it has any such rows, unless the shard confirms Alone.
func (s *Scope) Refuse() []byte { return s.refuse }

// Call is one call of ringside.unique_call on a shard.
type Call struct {
	Shard string
	origin.UniqueCall
	// Where says in which session it must run.
	Where Where
	// Blocked says that the call has met a lock, and that the writer has nothing to do but wait for it.
	Blocked bool
}

// Waiting returns the call with a longer limit for each of its waits for a lock.
func (c Call) Waiting(limit time.Duration) Call {
	return c.with(fmt.Sprintf(`"wait":%d`, max(limit.Milliseconds(), 1)))
}

// with returns the call with one more member in its request.
func (c Call) with(member string) Call {
	c.Request = fmt.Appendf(nil, `{%s,%s`, member, c.Request[1:])
	return c
}

// Where is a choice among the sessions of a shard.
type Where uint8

// The sessions.
const (
	Either Where = iota // the writer's, if its transaction has written or locked there; else one of the sidecar's own
	Inside              // the writer's
	Aside               // one of the sidecar's own
)

// call returns a request for a shard that must confirm its share.
func (s *Scope) call(shard string, where Where, r request) Call {
	of := s.shares[shard]
	r.Except, r.Here, r.Away = s.except, of.here, of.away
	return Call{
		Shard: shard, Where: where,
		UniqueCall: origin.UniqueCall{Key: s.cluster.key, Vnodes: of.vnodes, Request: encode(r)},
	}
}

// plainCall returns a request that is right wherever rows are.
func (c *Cluster) plainCall(shard string, where Where, r request) Call {
	return Call{Shard: shard, Where: where, UniqueCall: origin.UniqueCall{Key: c.key, Request: encode(r)}}
}

// Caller is a writer's way to the shards.
type Caller interface {
	// Call makes all calls in one round trip, and returns their answers.
	Call(calls []Call) ([][]byte, error)
	// Sleep returns an error if the writer is to give up.
	Sleep(d time.Duration) error
}

// MovedError means that a shard does not serve what the sidecar's map gives it.
type MovedError struct{ Shard, Reason string }

func (e *MovedError) Error() string { return "shard " + e.Shard + ": " + e.Reason }

// ask is Caller.Call with decoded answers.
func (c *Cluster) ask(caller Caller, calls []Call) ([]answer, error) {
	encoded, err := caller.Call(calls)
	if err != nil {
		return nil, err
	}
	return c.decode(caller, calls, encoded)
}

// decode repeats the calls whose shards did not know the sidecar's key.
func (c *Cluster) decode(caller Caller, calls []Call, encoded [][]byte) ([]answer, error) {
	answers := make([]answer, len(calls))
	for i, call := range calls {
		a := &answers[i]
		err := json.Unmarshal(encoded[i], a)
		if err == nil && a.Unregistered {
			err = c.register(caller, call, a)
		}
		if err != nil {
			return nil, err
		}
		if a.Moved != "" {
			return nil, &MovedError{call.Shard, a.Moved}
		}
		if a.Refused != "" {
			return nil, origin.NewUniqueRefusal(a.Refused, a.Hint)
		}
		for j := range a.Batches {
			a.Batches[j].source = call.Shard
		}
	}
	return answers, nil
}

func (c *Cluster) register(caller Caller, call Call, into *answer) error {
	if _, err := caller.Call([]Call{c.plainCall(call.Shard, Aside, request{Op: "register"})}); err != nil {
		return err
	}
	again, err := caller.Call([]Call{call})
	if *into = (answer{}); err == nil {
		err = json.Unmarshal(again[0], into)
	}
	if err == nil && into.Unregistered { // as in a snapshot from before the registration
		err = &MovedError{call.Shard, "the shard does not know the sidecar's key yet"}
	}
	return err
}

// CallAside makes calls in the sidecar's own sessions, all at once. queueLimit gives the time for which a call may wait
// for a session. It returns an answer or an error for each. It tells the shards that the sessions are no client's, so
// that they may keep prepared probes there.
func (c *Cluster) CallAside(ctx context.Context, calls []Call, queueLimit func(Call) time.Duration) ([][]byte, []error) {
	answers, errs := make([][]byte, len(calls)), make([]error, len(calls))
	var all panics.Group
	for i, call := range calls {
		call = call.with(`"aside":true`)
		all.Go(func() { answers[i], errs[i] = c.shards.Call(ctx, call.Shard, call.UniqueCall, queueLimit(call)) })
	}
	all.Wait()
	return answers, errs
}

// adminQueueLimit is how long work that no writer waits for may wait for a session.
const adminQueueLimit = 5 * time.Second

// aside is the Caller of work outside any transaction.
type aside struct {
	ctx     context.Context
	cluster *Cluster
}

// Aside returns a Caller that has only the sidecar's own sessions.
func (c *Cluster) Aside(ctx context.Context) Caller { return aside{ctx, c} }

func (a aside) Call(calls []Call) ([][]byte, error) {
	answers, errs := a.cluster.CallAside(a.ctx, calls, func(Call) time.Duration { return adminQueueLimit })
	return answers, errors.Join(errs...)
}

func (a aside) Sleep(d time.Duration) error {
	select {
	case <-a.ctx.Done():
		return fmt.Errorf("a lock is in the way: %w", a.ctx.Err())
	case <-time.After(d):
		return nil
	}
}
