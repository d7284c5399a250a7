package handover

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/each"
	"ringside/internal/failpoint"
	"ringside/sidecar/topology"
)

// route is from where to where keys are carried.
type route struct {
	h  topology.Handover
	to string
}

// item is one key that is being carried.
type item struct {
	progress
	key     string
	value   string // what DUMP made of it
	heat    string // see heat.go
	at      int64  // end of its life in ms since 1970, by the new owner's clock; 0: none
	unfit   bool   // it has no payload that the new owner takes, and is carried by value
	stored  bool   // it is on the new owner
	refusal string // what the new owner said
}

// run is one try to carry some keys of one route.
type run struct {
	c        *Carrier
	from, to *redis.Client
	route
	epoch uint64        // of the topology by which it is done
	at    topology.Step // that the source's marker must be at
	token string
	lease time.Duration
	now   int64 // by the new owner's clock, read before whatever is asked next of the former one
}

var errStopped = errors.New("stopped by the test")

// carry carries items by a topology that hands them over like that. All of them have an end when it returns nil. Otherwise a server could not be asked (*cache.ServerError):
// some may be carried, and all of them can be begun again.
func (c *Carrier) carry(ctx context.Context, t *topology.Topology, r route, lease time.Duration, items []*item) error {
	return c.carryAt(ctx, t, r, topology.Handed, lease, items)
}

// carryAt is carry at a given step of the hand-over.
func (c *Carrier) carryAt(ctx context.Context, t *topology.Topology, r route, at topology.Step, lease time.Duration, items []*item) error {
	if o, _ := furthest(items); o == opEnd {
		return nil
	}
	from, err := c.client(t, r.h.From, r.h.RunID)
	if err != nil {
		return err
	}
	to, err := c.client(t, r.to, "")
	if err != nil {
		return err
	}
	one := &run{c: c, from: from, to: to, route: r, epoch: t.Epoch, at: at, token: rand.Text(), lease: lease}
	for {
		op, some := furthest(items)
		if op == opEnd {
			break
		}
		if c.hook != nil && !c.hook(op) {
			return errStopped
		}
		if err := one.step(ctx, op, some); err != nil {
			one.giveUp(ctx, items)
			return err
		}
	}
	for _, it := range items {
		if it.end == endAgain {
			c.metrics.waits.Inc()
		}
	}
	return nil
}

// furthest returns the items that are furthest, because that frees the values that are held in memory.
func furthest(items []*item) (op, []*item) {
	best := opEnd
	for _, it := range items {
		if it.next != opEnd && (best == opEnd || it.next > best) {
			best = it.next
		}
	}
	some := each.Filter(items, func(it *item) bool { return best != opEnd && it.next == best })
	return best, some
}

func (r *run) step(ctx context.Context, o op, items []*item) error {
	if i := slices.IndexFunc(items, func(it *item) bool { return it.unfit }); o == opRestore && i >= 0 {
		return r.byValue(ctx, items[i], items)
	}
	ctx, cancel := context.WithTimeout(ctx, r.c.cfg.StepTimeout)
	defer cancel()
	server := r.to
	name := r.route.to
	if o == opDump || o == opRemove {
		server, name = r.from, r.h.From
	}
	var err error
	switch o {
	case opLease:
		err = r.takeLeases(ctx, server, items)
	case opDump:
		err = r.dump(ctx, server, items)
	case opRestore:
		err = r.restore(ctx, server, items)
	case opRemove:
		err = r.remove(ctx, server, items)
	case opRelease:
		if err = server.Unlink(ctx, leases(items)...).Err(); err == nil {
			all(items, answerDone)
		}
	}
	return serverError(name, err)
}

// giveUp removes the leases of what could not be carried, if that is possible, so that others need not wait for their end.
func (r *run) giveUp(ctx context.Context, items []*item) {
	held := each.Filter(items, func(it *item) bool { return it.next != opLease && it.next != opEnd })
	if len(held) > 0 {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), r.c.cfg.StepTimeout/10)
		defer cancel()
		if err := r.to.Unlink(ctx, leases(held)...).Err(); err != nil {
			r.c.log.Debug("leases of keys are left to their end", "server", r.route.to, "error", err)
		}
	}
}

func (r *run) takeLeases(ctx context.Context, to *redis.Client, items []*item) error {
	reply, err := r.c.scripts.lease.Run(ctx, to, leases(items), r.token, r.lease.Milliseconds()).Slice()
	if err == nil {
		reply, err = r.timed(reply, items)
	}
	if err != nil {
		return err
	}
	for i, it := range items {
		if reply[i] == int64(1) {
			it.progress = it.hear(answerDone)
		} else {
			it.progress = it.hear(answerTaken)
		}
	}
	return nil
}

// timed takes the new owner's time off a reply.
func (r *run) timed(reply []any, items []*item) ([]any, error) {
	if len(reply) != len(items)+1 {
		return nil, fmt.Errorf("%d elements in the answer, %d expected", len(reply), len(items)+1)
	}
	now, ok := reply[0].(int64)
	if !ok {
		return nil, errors.New("no time in the answer")
	}
	r.now = now
	return reply[1:], nil
}

func (r *run) dump(ctx context.Context, from *redis.Client, items []*item) error {
	reply, err := r.c.scripts.dump.Run(ctx, from, withMarker(keys(items)), r.h.Since, r.epoch, r.c.cfg.MaxValue, r.c.cfg.BatchBytes, r.at.String()).Result()
	if err != nil || stale(reply, items) {
		return err
	}
	list, ok := reply.([]any)
	if !ok || len(list) != len(items) {
		return fmt.Errorf("strange answer of %T", reply)
	}
	for i, it := range items {
		switch one := list[i].(type) {
		case []any:
			life, ok1 := one[0].(int64)
			value, fits := one[1].(string)
			heat, ok2 := one[2].(string)
			if !ok1 || !ok2 {
				return errors.New("strange element in the answer")
			}
			if it.heat, it.unfit = heat, !fits || r.overwhelms(ctx, len(value)); it.unfit {
				value = ""
			}
			// The new owner's time was read before the former one said how much life is left: so it ends a moment too early there rather than
			// too late, and what has expired is never put back.
			if it.value = value; life >= 0 {
				it.at = r.now + life
			}
			it.progress = it.hear(answerDone)
		case int64:
			it.progress = it.hear([...]answer{answerAbsent, answerLater}[one])
		default:
			return errors.New("strange element in the answer")
		}
	}
	return nil
}

// overwhelms reports whether a payload is too large for one request to a new owner that may evict.
func (r *run) overwhelms(ctx context.Context, bytes int) bool {
	if bytes <= r.c.cfg.BatchBytes {
		return false
	}
	allowed, _ := r.c.allowanceOf(ctx, r.c.deps.Current(), r.route.to) // the next step meets that error too
	return allowed.payloadBytes(int64(bytes)) < int64(bytes)
}

func (r *run) restore(ctx context.Context, to *redis.Client, items []*item) error {
	names := make([]string, 1, 1+2*len(items))
	names[0] = topology.MarkerName
	args := append(make([]any, 0, 3+3*len(items)), r.token, r.h.Since, r.epoch)
	for _, it := range items {
		names = append(names, it.key, topology.CarryPrefix+it.key)
		args = append(args, it.at, it.value, it.heat)
	}
	reply, err := r.c.scripts.restore.Run(ctx, to, names, args...).Result()
	if err != nil || stale(reply, items) {
		return err
	}
	list, _ := reply.([]any)
	if list, err = r.timed(list, items); err != nil {
		return err
	}
	for i, it := range items {
		a := answerRefused
		switch one := list[i].(type) {
		case int64:
			a = [...]answer{answerLost, answerDone, answerThere}[one]
		case string:
			it.refusal = one
			if it.unfit = !strings.Contains(one, "OOM"); it.unfit {
				it.value = ""
				continue
			}
		}
		it.progress = it.hear(a)
		it.stored = a == answerDone || a == answerThere
		if a == answerDone {
			r.c.metrics.carried.Inc()
			r.c.metrics.bytes.Add(float64(len(it.value)))
		}
		it.value = ""
	}
	return nil
}

// byValue is the step restore for one of the items, whose payload is of no use. It reads the key anew, under the same
// lease, and renews the leases of all items while that lasts.
func (r *run) byValue(ctx context.Context, it *item, items []*item) error {
	allowed, err := r.c.allowanceOf(ctx, r.c.deps.Current(), r.route.to)
	if err != nil {
		return err
	}
	x := &transfer{
		allowed: allowed, heat: it.heat,
		c: r.c, from: r.from, to: r.to, fromName: r.h.From, toName: r.route.to,
		guard: topology.CarryPrefix + it.key, token: r.token, epoch: func() uint64 { return r.epoch },
		onPiece: func() {
			pipe := r.to.Pipeline()
			for _, lease := range leases(items) {
				pipe.PExpire(ctx, lease, r.lease)
			}
			_, _ = pipe.Exec(ctx) // a lease that has ended is found out when the key is stored
		},
	}
	parcels, err := x.copy(ctx, []string{it.key})
	a := answerLost
	switch stopped, ok := errors.AsType[*StopError](err); {
	case ok:
		a, it.refusal = answerRefused, stopped.Reason
	case errors.Is(err, errRevoked):
	case errors.Is(err, errStale):
		a = answerStale
	case err != nil:
		return err
	case parcels[0].outcome == copyNew:
		a = answerDone
		r.c.metrics.carried.Inc()
	case parcels[0].outcome == copyThere, parcels[0].outcome == copyGone:
		a = answerThere
	}
	it.progress, it.stored, it.unfit = it.hear(a), a == answerDone || a == answerThere, false
	return nil
}

func (r *run) remove(ctx context.Context, from *redis.Client, items []*item) error {
	failpoint.At(failpoint.KeysCopied)
	owner := primaries{r.route.to: r.to}
	if err := owner.replicated(ctx, r.c.deps.Current(), replicaPatience); err != nil {
		return err // the keys are not settled, so no command changes their copies
	}
	failpoint.At(failpoint.KeysDeleting)
	// Commands have keys carried one by one, and each would be a warning.
	at := fenced{step: r.at, epoch: func() uint64 { return r.epoch }}
	_, err := r.c.removeMoved(ctx, from, r.h, at, causeMoved, slog.LevelDebug, func(remove removal) error {
		_, err := remove(keys(items))
		return err
	})
	failpoint.At(failpoint.KeysDeleted)
	switch {
	case errors.Is(err, errStale):
		all(items, answerStale)
	case err != nil:
		return err
	default:
		all(items, answerDone)
	}
	return nil
}

// stale reports whether the marker did not allow a step, and tells the items.
func stale(reply any, items []*item) bool {
	n, ok := reply.(int64)
	if ok = ok && (n == newerMarker || n == staleMarker); ok {
		all(items, answerStale)
	}
	return ok
}

func all(items []*item, a answer) {
	for _, it := range items {
		it.progress = it.hear(a)
	}
}

func keys(items []*item) []string {
	return each.Map(items, func(it *item) string { return it.key })
}

func leases(items []*item) []string {
	return each.Map(items, func(it *item) string { return topology.CarryPrefix + it.key })
}

func withMarker(keys []string) []string { return append([]string{topology.MarkerName}, keys...) }

// serverError is nil for nil, and names the server that could not be asked.
func serverError(name string, err error) error {
	var known *cache.ServerError
	var stopped *StopError
	switch {
	case err == nil, errors.As(err, &known), errors.As(err, &stopped):
		return err
	case errors.Is(err, redis.ErrClosed):
		return ErrMoved // the topology has no use for these connections any more
	case errors.Is(err, redis.ErrPoolTimeout) || errors.Is(err, redis.ErrPoolExhausted):
		err = cache.ErrBusy
	}
	return &cache.ServerError{Server: name, Err: err}
}
