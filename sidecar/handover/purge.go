package handover

import (
	"context"
	"log/slog"
	"slices"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/ring"
	"ringside/sidecar/topology"
)

// purge deletes from the source what the new owners have stored, and counts what else it has that is not its own.
func (d *driver) purge(ctx context.Context, t *topology.Topology, from *redis.Client, all []*destination) error {
	d.announce(ctx, from, topology.Handed)
	var strays tally
	var dropped int64
	var shares []*destination
	for _, to := range all {
		if to.db == 0 {
			shares = append(shares, to)
			continue
		}
		n, err := d.purgeDatabase(ctx, t, from, to, &strays)
		if err != nil {
			return err
		}
		dropped += n
	}
	n, err := d.purgeVnodes(ctx, t, from, shares, &strays)
	if err != nil {
		return err
	}
	d.c.metrics.dropped.Add(float64(dropped + n))
	d.noteStrays(strays.strays())
	d.set(func(p *Progress) { p.TooBig += dropped + n })
	return nil
}

// purgeDatabase is the purge of a whole database other than 0. If the new owner was given up, or has come back without
// its seal, the source may have the best copy that is left: it deletes nothing then, and returns the number of keys.
func (d *driver) purgeDatabase(
	ctx context.Context, t *topology.Topology, from *redis.Client, to *destination, strays *tally,
) (dropped int64, err error) {
	lost := to.client == nil
	if !lost {
		claim, err := to.getClaim(ctx)
		if err != nil {
			return 0, err
		}
		lost = claim != claimSealed && d.renewed(t, to)
	}
	var arrived receipt
	if !lost {
		if arrived, err = d.receiptOf(ctx, t, from, to); err != nil {
			return 0, err
		}
	}
	source, err := d.c.openDatabase(d.h.From, d.h.RunID, to.db)
	if err != nil {
		return 0, err
	}
	defer source.Close()
	before := strays.count
	at := fenced{step: topology.Handed, epoch: d.c.epoch, db: to.db}
	_, err = d.c.removeMoved(ctx, from, d.h, at, causeMoved, slog.LevelWarn, func(remove removal) error {
		return d.eachPage(ctx, source, func(unlisted []string) (err error) {
			var stored []string
			if !lost {
				stored, unlisted, err = arrived.covers(ctx, unlisted)
			}
			for _, key := range unlisted {
				strays.addIn(to.db, key)
			}
			if err != nil || len(stored) == 0 {
				return err
			}
			return d.c.whenCurrent(ctx, func() error { _, err := remove(stored); return err })
		})
	})
	if err != nil || !lost || strays.count == before {
		return 0, err
	}
	d.c.log.Warn("a cache server has lost a database right after it got it; the former server keeps what it still has",
		"database", to.db, "server", to.name, "former", d.h.From, "keys", strays.count-before)
	return strays.count - before, nil
}

// purgeVnodes is the purge of database 0. It returns how many keys went down with their new owner. Those are deleted
// too, or they might be served again, except where the server of a whole database 0 has come back without them.
func (d *driver) purgeVnodes(
	ctx context.Context, t *topology.Topology, from *redis.Client, all []*destination, strays *tally,
) (dropped int64, err error) {
	kept, lost, unsealed := map[string]receipt{}, map[string]bool{}, map[string]bool{}
	for _, to := range all {
		claim := ""
		if to.client != nil {
			if claim, err = to.getClaim(ctx); err != nil {
				return 0, err
			}
		}
		switch renewed := d.renewed(t, to); {
		case to.client != nil && renewed && claim != claimSealed && t.DatabaseOf(0) != ring.None:
			unsealed[to.name] = true
		case to.client == nil, renewed && claim == "":
			lost[to.name] = true
		default:
			if kept[to.name], err = d.receiptOf(ctx, t, from, to); err != nil {
				return 0, err
			}
		}
	}
	_, err = d.removeEach(ctx, t, from, causeMoved, func(to string, keys []string) (stored []string, err error) {
		unlisted := keys
		switch {
		case lost[to]:
			return nil, nil
		case unsealed[to]:
			dropped += int64(len(keys))
		case kept[to].to != nil:
			stored, unlisted, err = kept[to].covers(ctx, keys)
		}
		for _, key := range unlisted {
			strays.add(key)
		}
		return stored, err
	})
	if err != nil || len(lost) == 0 {
		return dropped, err
	}
	return d.removeEach(ctx, t, from, causeOwnerLost, func(to string, keys []string) ([]string, error) {
		return slices.DeleteFunc(keys, func(string) bool { return !lost[to] }), nil
	})
}

// renewed reports whether a destination was restarted, or its data replaced, since the hand-over began.
func (d *driver) renewed(t *topology.Topology, to *destination) bool {
	return t.Caches[t.CacheIndex(to.name)].Gen > d.h.Since
}

// removeEach goes through the source's keys that are not its own any more, and deletes those that pick returns. pick is
// given some keys of one new owner at a time; "" stands for keys that this hand-over does not move.
func (d *driver) removeEach(
	ctx context.Context, t *topology.Topology, from *redis.Client, why cause,
	pick func(to string, keys []string) ([]string, error),
) (int64, error) {
	placer := newPlacer(t)
	at := fenced{step: topology.Handed, epoch: d.c.epoch}
	return d.c.removeMoved(ctx, from, d.h, at, why, slog.LevelWarn, func(remove removal) error {
		return d.eachPage(ctx, from, func(names []string) error {
			byOwner := map[string][]string{}
			for _, name := range names {
				if duty, to := placer.duty(d.h, name); duty != leave {
					byOwner[to] = append(byOwner[to], name)
				}
			}
			for to, keys := range byOwner {
				keys, err := pick(to, keys)
				if err == nil && len(keys) > 0 {
					err = d.c.whenCurrent(ctx, func() error { _, err := remove(keys); return err })
				}
				if err != nil {
					return err
				}
			}
			return nil
		})
	})
}

// eachPage goes through the names in one database of the source, at the driver's pace. No page is empty.
func (d *driver) eachPage(ctx context.Context, source *redis.Client, visit func(names []string) error) error {
	return serverError(d.h.From, cache.EachPage(ctx, source, "", func(names []string) (bool, error) {
		if len(names) > 0 {
			if err := visit(names); err != nil {
				return false, err
			}
		}
		return d.pace.wait(ctx, scanShare*float64(len(names))), context.Cause(ctx)
	}))
}
