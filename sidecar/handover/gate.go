package handover

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/sidecar/topology"
)

// This file is the only place where ringside deletes keys that it did not make, unless a client asks for it (promise
// P9). Every function below goes through destroy, and the scripts that delete are not used anywhere else.

// cause is why keys are to be deleted.
type cause uint8

const (
	// causeOutdated empties a disposable server that was restarted, or whose share others have served.
	causeOutdated cause = iota + 1
	// causeFlushFlag empties a server that is added with --flush.
	causeFlushFlag
	// causeStrayFlag deletes keys from a server that does not own them, for `cache adopt --flush`.
	causeStrayFlag
	// causeMoved deletes keys that their new owner has stored.
	causeMoved
	// causeOwnerLost deletes the old values of keys whose new owner has served them, and has lost them since.
	causeOwnerLost
	// causeDeleted deletes the copies that an adoption has made of keys which a client was deleting.
	causeDeleted
	// causeUnlisted deletes copies that their ledger no longer lists from a new owner that evicts freely.
	causeUnlisted
)

func (c cause) String() string {
	switch c {
	case causeOutdated:
		return "the server is disposable, and was restarted or others have served its share"
	case causeFlushFlag:
		return "cache add --flush"
	case causeStrayFlag:
		return "cache adopt --flush"
	case causeMoved:
		return "their new owner has stored them"
	case causeOwnerLost:
		return "they are old values of keys that went down with their new owner"
	case causeDeleted:
		return "their originals were deleted while they were copied"
	case causeUnlisted:
		return "they are copies of a hand-over that has not switched, on a server that evicts"
	}
	return "no cause"
}

// warrant is what is known when keys are about to be deleted. The zero value allows nothing.
type warrant struct {
	cause      cause
	ours       bool // the server carries this cluster's marker, or is a process that the cluster has used
	disposable bool
	unused     bool // the topology names no server by this process, and no other cluster uses it
	ordered    bool // by an operator's flag
	delivered  bool // the new owner has confirmed each key, or has served it
	evicts     bool // the server evicts freely
}

var errNoWarrant = errors.New("ringside may not delete these keys")

// check says which proof is missing.
func (w warrant) check() error {
	missing := ""
	switch {
	case w.cause < causeOutdated || w.cause > causeUnlisted:
		missing = "no cause is given"
	case !w.unused && (w.cause == causeOutdated || w.cause == causeFlushFlag):
		missing = "the server is in use"
	case !w.ours && w.cause != causeFlushFlag:
		missing = "nothing shows that the server is this cluster's"
	case !w.disposable && w.cause == causeOutdated:
		missing = "the server keeps its plain keys"
	case !w.ordered && (w.cause == causeFlushFlag || w.cause == causeStrayFlag):
		missing = "no operator has asked for it"
	case !w.delivered && (w.cause == causeMoved || w.cause == causeOwnerLost):
		missing = "their new owner has not stored them"
	case !w.evicts && w.cause == causeUnlisted:
		missing = "the server does not evict freely"
	default:
		return nil
	}
	return fmt.Errorf("%w: %s", errNoWarrant, missing)
}

// destroy runs a deletion if its warrant allows it, and logs how many keys it has deleted.
func (c *Carrier) destroy(ctx context.Context, server string, w warrant, level slog.Level, run func() (int64, error)) (int64, error) {
	if err := w.check(); err != nil {
		return 0, err
	}
	n, err := run()
	if n > 0 {
		c.log.Log(ctx, level, "keys were deleted from a cache server", "server", server, "keys", n, "because", w.cause.String())
	}
	return n, err
}

// deletions are the scripts that delete keys of applications. Each checks on the server that what the warrant rests on
// still holds, since a sidecar can stand still for any time between deciding and acting.
type deletions struct {
	// KEYS: marker, ready, keys; without keys: all. ARGV: what marker and ready must be; to flush, what they become.
	// -1: they have changed, -2: FLUSHDB is refused
	empty *redis.Script
	// KEYS: marker, keys. ARGV: since, epoch, step, database. How many there were
	moved *redis.Script
	// KEYS: marker, keys. ARGV: epoch, then for each key its digest, or "any". How many were deleted
	strays *redis.Script
	// KEYS: marker, claim, keys. ARGV: epoch, token, database. How many there were, or an error as of copyScripts
	unlisted *redis.Script
}

const (
	recordsChanged = -1
	flushRefused   = -2
)

func newDeletions() deletions {
	return deletions{
		// ASYNC frees the memory later; the keys are gone at once.
		empty: redis.NewScript(`
if (redis.call('GET', KEYS[1]) or '') ~= ARGV[1] or (redis.call('GET', KEYS[2]) or '') ~= ARGV[2] then return -1 end
if #KEYS > 2 then return redis.call('UNLINK', unpack(KEYS, 3)) end
if redis.pcall('FLUSHDB', 'ASYNC').err then return -2 end
redis.call('SET', KEYS[1], ARGV[3])
redis.call('SET', KEYS[2], ARGV[4])
return 0`),
		moved: redis.NewScript(fence + inDatabase + `
local refused = fence(ARGV[1], ARGV[2], ARGV[3])
if refused then return refused end
return within(ARGV[4], function()
  local removed = 0
  for i = 2, #KEYS do removed = removed + redis.call('UNLINK', KEYS[i]) end
  return removed
end)`),
		strays: redis.NewScript(fence + digest + `
local refused = fence(0, ARGV[1])
if refused then return refused end
local removed = 0
for i = 2, #KEYS do
  if ARGV[i] == 'any' or ARGV[i] == digest(KEYS[i]) then removed = removed + redis.call('UNLINK', KEYS[i]) end
end
return removed`),
		unlisted: redis.NewScript(fence + inDatabase + `
if fence(0, ARGV[1]) then return redis.error_reply('STALE marker') end
if redis.call('GET', KEYS[2]) ~= ARGV[2] then return redis.error_reply('REVOKED claim') end
return within(ARGV[3], redis.call, 'UNLINK', unpack(KEYS, 3))`),
	}
}

// emptyServer deletes database 0 of a server while its records are still was; they become next. keys is how many keys
// of applications it has there. No other database is touched.
func (c *Carrier) emptyServer(ctx context.Context, conn *redis.Conn, server string, w warrant, keys int64, was, next records) error {
	names := []string{topology.MarkerName, readyName}
	run := func(keys ...string) (int64, error) {
		n, err := c.deletions.empty.Run(ctx, conn, slices.Concat(names, keys), was.marker, was.ready, next.marker, next.ready).Int64()
		if err == nil && n == recordsChanged {
			err = errRecordsChanged
		}
		return n, err
	}
	_, err := c.destroy(ctx, server, w, slog.LevelWarn, func() (int64, error) {
		var unlinked int64 // the warning counts these also if another sidecar gets in between
		n, err := run()
		if err == nil && n == flushRefused {
			err = cache.EachPage(ctx, conn, "", func(page []string) (bool, error) {
				if page = slices.DeleteFunc(page, func(name string) bool { return slices.Contains(names, name) }); len(page) == 0 {
					return true, nil
				}
				n, err := run(page...)
				if err == nil {
					unlinked += n
				}
				return true, err
			})
			if err == nil {
				err = c.writeRecords(ctx, conn, was, next)
			}
		}
		if err != nil {
			return min(unlinked, keys), err
		}
		// Functions that were deleted meanwhile may have come back from the disk. Sidecars teach the present ones.
		// A whole database needs its functions, and no other server need have them.
		if w.cause == causeOutdated && len(c.deps.Current().DatabasesOn(server)) == 0 {
			if err := conn.Do(ctx, "FUNCTION", "FLUSH", "SYNC").Err(); err != nil && !cache.IsMissing(err) {
				return keys, err
			}
		}
		return keys, nil
	})
	return err
}

// removal deletes some keys from the source of a hand-over, and returns how many there were.
type removal func(keys []string) (int64, error)

// removeMoved lets each delete keys from the source of a hand-over that is at the given step. Only keys that a new
// owner has confirmed may be given to the removal.
func (c *Carrier) removeMoved(ctx context.Context, from *redis.Client, h topology.Handover, at fenced, why cause, level slog.Level, each func(removal) error) (int64, error) {
	w := warrant{cause: why, ours: h.RunID != "", delivered: at.step == topology.Handed || at.step == topology.Held}
	return c.destroy(ctx, h.From, w, level, func() (removed int64, err error) {
		err = each(func(keys []string) (int64, error) {
			names := withMarker(keys)
			n, err := c.deletions.moved.Run(ctx, from, names, h.Since, at.epoch(), at.step.String(), at.db).Int64()
			if err != nil {
				return 0, serverError(h.From, err)
			}
			if n < 0 {
				return 0, errStale
			}
			removed += n
			return n, nil
		})
		return removed, err
	})
}

// removeUnlisted lets each delete keys from a destination of h, while its claim holds token. Only keys that h gives to
// that destination may be given to the removal. The epoch keeps a late driver from the keys of a later hand-over.
func (c *Carrier) removeUnlisted(
	ctx context.Context, h topology.Handover, to *destination, token string, evicts bool, each func(removal) error,
) error {
	w := warrant{cause: causeUnlisted, ours: true, evicts: evicts}
	_, err := c.destroy(ctx, to.name, w, slog.LevelWarn, func() (removed int64, err error) {
		err = each(func(keys []string) (int64, error) {
			t := c.deps.Current()
			if !slices.Contains(t.Handovers, h) {
				return 0, ErrMoved
			}
			names := withMarker(append([]string{to.claim}, keys...))
			n, err := c.deletions.unlisted.Run(ctx, to.client, names, t.Epoch, token, to.db).Int64()
			removed += n
			return n, serverError(to.name, scriptError(err))
		})
		return removed, err
	})
	return err
}

// fenced is what the marker of a source must say for its keys to be deleted, and which database they are in.
type fenced struct {
	step  topology.Step
	epoch func() uint64 // the marker must not be of a later one
	db    int
}

// anyValue stands for a digest when a stray is deleted whatever it holds.
const anyValue = "any"

// strayRemoval deletes strays that still have the given digests, and returns how many it has deleted.
type strayRemoval func(keys, digests []string) (int64, error)

// removeStrays lets each delete keys from a server that does not own them: by an operator's flag, or because their
// owner has stored them. With causeDeleted it deletes copies from their owner.
func (c *Carrier) removeStrays(ctx context.Context, client *redis.Client, s *topology.Cache, why cause, each func(strayRemoval) error) error {
	w := warrant{cause: why, ours: s.RunID != "", delivered: why == causeMoved, ordered: why == causeStrayFlag}
	_, err := c.destroy(ctx, s.Name, w, slog.LevelWarn, func() (removed int64, err error) {
		err = each(func(keys, digests []string) (int64, error) {
			t := c.deps.Current()
			if !t.Unadopted() {
				return 0, errAdoptionEnded // the ring may be changing
			}
			n, err := c.deletions.strays.Run(ctx, client, withMarker(keys), append([]string{fmt.Sprint(t.Epoch)}, digests...)).Int64()
			if err == nil && n < 0 {
				n, err = 0, errStale
			}
			removed += n
			return n, serverError(s.Name, err)
		})
		return removed, err
	})
	return err
}
