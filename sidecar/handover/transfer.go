package handover

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"golang.org/x/sync/errgroup"

	"ringside/cache"
	"ringside/internal/each"
	"ringside/internal/wait"
	"ringside/sidecar/internal/keycopy"
	"ringside/sidecar/topology"
)

// StopError says that keys cannot be carried until an operator does something. They are still on their source.
type StopError struct{ Reason string }

func (e *StopError) Error() string { return e.Reason }

func stop(format string, args ...any) error { return &StopError{Reason: fmt.Sprintf(format, args...)} }

// errRevoked says that the guard on the destination holds another token by now.
var errRevoked = errors.New("another carrier has taken over")

// transfer copies keys from one server to another: by DUMP and RESTORE where that fits, else by value. It deletes
// nothing from the source. On the destination it replaces only what its ledger lists or, with a ledger and an
// allowance, any key. Safe for concurrent use.
type transfer struct {
	c                *Carrier
	from, to         *redis.Client
	fromName, toName string
	// db is the database that gets the keys. The client to is one of database 0 all the same: guard, ledger and staged
	// keys are there.
	db           int
	guard, token string // the destination takes keys only while its key guard holds token; empty: always
	ledger       string // a set on the destination of the keys that are our copies; empty: there is none
	// epoch: the destination's marker must be of no later one. Nil: it is not looked at.
	epoch   func() uint64
	as      string // trials: the name that the key gets on the destination
	onPiece func()
	room    *room // of the destination; nil: its memory is not looked at
	// allowed lets the destination evict. A key that it cannot hold then counts as evicted, and is no error.
	allowed allowance
	// reclaim is called when the guard does not hold token. Nil: the transfer fails then.
	reclaim func(context.Context) error
	digests bool   // parcels get a digest
	heat    string // of a single key that the caller has touched; empty: it is read

	foreignPayload atomic.Bool // the destination has refused a payload: strings go by value at once
	noTouch        atomic.Bool // the source keeps the keys for now, and has not refused CLIENT NO-TOUCH
}

// What became of a key on the destination, in the words of the script store.
const (
	copyNew     = "new"     // it has the key, for the first time
	copyUpdated = "updated" // it has the key's present value
	copyGone    = "gone"    // the source does not have the key, and there was no copy of it
	copyDropped = "dropped" // the source does not have the key any more, and its copy is deleted
	copyThere   = "there"   // it has a key of that name that is no copy of ours, and keeps it
	copyChanged = "changed" // the key changed while it was read in pieces; nothing was done
)

// How the script store puts a key; the script read says the first three.
const (
	asDump   = "dump"
	asString = "string"
	asPieces = "pieces"
	asStaged = "staged"
)

// parcel is one key on its way.
type parcel struct {
	key     string
	kind    string // its TYPE
	how     string
	at      int64  // the end of its life in ms since 1970, by the destination's clock; 0: none
	life    int64  // what was left of it on the source, in ms
	bytes   int64  // about how much memory it takes
	value   string // by how: the payload, the string, or the name under which it is staged
	heat    string // see heat.go
	digest  string // of the key on the source
	outcome string
	evicted bool // the destination could not hold it, and has treated it as gone
}

func (p *parcel) evict() { p.how, p.value, p.bytes, p.evicted = copyGone, "", 0, true }

// copy brings the keys, as the source has them now, to the destination. A *StopError names what cannot be carried.
func (x *transfer) copy(ctx context.Context, keys []string) ([]parcel, error) {
	parcels := make([]parcel, len(keys))
	for i, key := range keys {
		parcels[i].key = key
	}
	for rest := parcels; len(rest) > 0; {
		n, err := x.read(ctx, rest)
		if err == nil {
			err = x.deliver(ctx, rest[:n])
		}
		if err != nil {
			return nil, err
		}
		rest = rest[n:]
	}
	return parcels, nil
}

// read fills in the first n parcels: as many as Config.BatchBytes has room for.
func (x *transfer) read(ctx context.Context, parcels []parcel) (n int, err error) {
	// The destination's time is read before the source says how much life is left, so no life gets longer (H4).
	asked := time.Now()
	now, err := x.to.Time(ctx).Result()
	if err != nil {
		return 0, serverError(x.toName, err)
	}
	keys := make([]string, len(parcels))
	for i := range parcels {
		keys[i] = parcels[i].key
	}
	most := x.c.cfg.MaxValue
	args := []any{most, x.batchBytes(), x.foreignPayload.Load(), x.digests, x.allowed.payloadBytes(most)}
	reply, err := x.runRead(ctx, keys, args).StringSlice()
	const fields = 8
	if n = len(reply) / fields; err == nil && (n == 0 || n > len(parcels)) {
		err = errors.New("strange answer of the script that reads keys")
	}
	if err != nil {
		return 0, serverError(x.fromName, err)
	}
	number := func(text string) int64 {
		n, _ := strconv.ParseInt(text, 10, 64) // the script has printed it
		return n
	}
	both := clocks{destination: now.UnixMilli(), source: number(reply[len(reply)-1]), apart: time.Since(asked)}
	for i := range n {
		p, one := &parcels[i], reply[fields*i:]
		p.kind, p.how, p.bytes, p.value = one[0], one[1], number(one[4]), one[5]
		p.life, p.heat, p.digest = number(one[2]), cmp.Or(x.heat, one[6]), one[7]
		p.at = both.expiry(p.life, number(one[3]))
		if x.allowed.tooLarge(p.bytes) {
			p.evict()
		}
	}
	return n, nil
}

// runRead runs the script read. Where asked for and possible, that does not count as a use of the keys.
func (x *transfer) runRead(ctx context.Context, keys []string, args []any) *redis.Cmd {
	if !x.noTouch.Load() {
		return x.c.scripts.read.Run(ctx, x.from, keys, args...)
	}
	pipe := x.from.Pipeline()
	on := pipe.Do(ctx, "CLIENT", "NO-TOUCH", "ON")
	read := x.c.scripts.read.Eval(ctx, pipe, keys, args...)
	pipe.Do(ctx, "CLIENT", "NO-TOUCH", "OFF")
	_, _ = pipe.Exec(ctx) // each command has its own error
	x.noTouch.CompareAndSwap(true, on.Err() == nil)
	return read
}

func (x *transfer) batchBytes() int { return x.allowed.batchBytes(x.c.cfg.BatchBytes) }

// deliver stores what was read, and copies by value what has no payload or one that the destination refuses.
func (x *transfer) deliver(ctx context.Context, parcels []parcel) error {
	var whole []*parcel
	var bytes int64
	for i := range parcels {
		if bytes += parcels[i].bytes; parcels[i].how != asPieces {
			whole = append(whole, &parcels[i])
		}
	}
	if x.room != nil {
		if err := x.room.take(ctx, bytes); err != nil {
			return err
		}
		defer x.room.stored(bytes)
	}
	if err := x.store(ctx, whole); err != nil {
		return err
	}
	jobs, ctx := errgroup.WithContext(ctx)
	jobs.SetLimit(x.c.cfg.Parallel)
	for i := range parcels {
		if p := &parcels[i]; p.outcome == "" {
			jobs.Go(func() error { return x.byValue(ctx, p) })
		}
	}
	return jobs.Wait()
}

func (x *transfer) byValue(ctx context.Context, p *parcel) error {
	staged := cache.Prefix + "stage:" + rand.Text()
	options := keycopy.Options{PieceBytes: x.batchBytes(), OnPiece: x.onPiece}
	result, err := keycopy.Stage(ctx, x.from, x.to, p.key, staged, options)
	if unfit, ok := errors.AsType[*keycopy.UnfitError](err); ok {
		return stop("key %s (%s) cannot be carried from %s to %s, by DUMP or by value: %s",
			quotedIn(x.db, p.key), unfit.Type, x.fromName, x.toName, unfit.Reason)
	}
	if failed, ok := errors.AsType[*keycopy.Error](err); ok {
		lost := errors.Is(err, keycopy.ErrLost) && x.allowed.granted()
		if lost || failed.Destination && x.countsAsEviction(failed.Err.Error()) {
			p.evict()
			return x.store(ctx, []*parcel{p})
		}
		server := x.fromName
		if failed.Destination {
			server = x.toName
		}
		if cache.IsMissing(failed.Err) || redis.HasErrorPrefix(failed.Err, "OOM") {
			return x.refusal(server, p.key, failed.Err.Error())
		}
		return serverError(server, failed.Err)
	}
	switch {
	case errors.Is(err, keycopy.ErrChanged):
		p.outcome = copyChanged
		return nil
	case err != nil:
		return err
	case result.Found:
		p.how, p.value = asStaged, staged
		x.c.metrics.bytes.Add(float64(result.Bytes))
	default:
		p.how = copyGone
	}
	if err = x.store(ctx, []*parcel{p}); err != nil || p.outcome == copyThere || p.evicted {
		_ = x.to.Unlink(context.WithoutCancel(ctx), staged).Err() // else it expires
	}
	return err
}

func (x *transfer) refusal(server, key, answer string) error {
	return stop("key %s cannot be carried from %s to %s: %s answers %q",
		quotedIn(x.db, key), x.fromName, x.toName, server, answer)
}

// store puts parcels on the destination. One whose payload is refused is left without an outcome.
func (x *transfer) store(ctx context.Context, parcels []*parcel) error {
	if len(parcels) == 0 {
		return nil
	}
	names := []string{topology.MarkerName, cmp.Or(x.guard, readyName), cmp.Or(x.ledger, readyName)}
	args := []string{"", x.token, strconv.FormatBool(x.ledger != ""), strconv.Itoa(x.db), ""}
	if x.allowed.granted() {
		length := each.Sum(parcels, func(p *parcel) int { return len(p.key) }) / len(parcels)
		args[4] = strconv.FormatInt(x.allowed.ledgerKeys(length), 10)
	}
	for _, p := range parcels {
		names = append(names, cmp.Or(x.as, p.key))
		args = append(args, p.how, strconv.FormatInt(p.at, 10), p.value, p.heat)
	}
	reply, err := x.runStore(ctx, names, args)
	if err == nil && len(reply) != len(parcels) {
		err = errors.New("strange answer of the script that stores keys")
	}
	if err != nil {
		return serverError(x.toName, err)
	}
	var evicted []*parcel // their earlier copies must go
	for i, p := range parcels {
		answer, refused := strings.CutPrefix(reply[i], "-")
		switch {
		case !refused:
			p.outcome = answer
			if p.how != asStaged && x.as == "" {
				x.c.metrics.bytes.Add(float64(len(p.value)))
			}
		case p.how == asDump && !strings.Contains(answer, "OOM"):
			x.foreignPayload.Store(true)
		case p.how != copyGone && x.countsAsEviction(answer):
			p.evict()
			evicted = append(evicted, p)
		default:
			return x.refusal(x.toName, p.key, answer)
		}
		p.value = ""
	}
	return x.store(ctx, evicted)
}

// countsAsEviction reports whether the allowance covers a refusal by the destination: it has evicted the staged key, or
// has evicted all it can and the requests under way still fill it.
func (x *transfer) countsAsEviction(refusal string) bool {
	lost := strings.Contains(refusal, "no such key")
	return x.allowed.granted() && lost || x.allowed.anyKey && strings.Contains(refusal, "OOM")
}

// runStore runs the script store, and fills in its first argument.
func (x *transfer) runStore(ctx context.Context, names, args []string) (reply []string, err error) {
	for {
		err = x.c.whenCurrent(ctx, func() (err error) {
			if x.epoch != nil {
				args[0] = strconv.FormatUint(x.epoch(), 10)
			}
			reply, err = x.c.scripts.store.Run(ctx, x.to, names, args).StringSlice()
			return scriptError(err)
		})
		if !errors.Is(err, errRevoked) || x.reclaim == nil {
			return reply, err
		}
		if err := x.reclaim(ctx); err != nil {
			return nil, err
		}
	}
}

// scriptError gives the errors by which our scripts refuse to act their types.
func scriptError(err error) error {
	switch {
	case redis.HasErrorPrefix(err, "REVOKED"):
		return errRevoked
	case redis.HasErrorPrefix(err, "STALE"):
		return errStale
	}
	return err
}

// whenCurrent repeats a step that a marker refuses, for a while: another sidecar may have told the server of an epoch
// that has nothing to do with the hand-over, and is on its way here.
func (c *Carrier) whenCurrent(ctx context.Context, step func() error) error {
	for began := time.Now(); ; {
		err := step()
		if !errors.Is(err, errStale) || time.Since(began) >= c.cfg.HearPatience || wait.Sleep(ctx, retryMin) != nil {
			return err
		}
	}
}
