package handover

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
)

// This file finds what makes the copies of a mirror differ from the originals although tracking has named no key.

const (
	// verifiedInHold bounds the ledger that is gone through while commands wait.
	verifiedInHold = 100_000
	// witnesses is how many keys are looked at to find out whether their database was flushed.
	witnesses = 100
)

// serverState is what tells whether a server's keys may have changed without a word of tracking.
type serverState struct {
	replID  string // changes with a resync
	evicted int64
	// The statistics of SWAPDB and XSETID, as text; empty where the command has not run, or the server does not say.
	swaps, setIDs string
}

func readState(ctx context.Context, client *redis.Client, server string) (serverState, error) {
	pipe := client.Pipeline()
	replication, stats := pipe.Info(ctx, "replication"), pipe.Info(ctx, "stats")
	commands := pipe.Info(ctx, "commandstats")
	if _, err := pipe.Exec(ctx); err != nil {
		return serverState{}, serverError(server, err)
	}
	return serverState{
		replID:  cache.InfoField(replication.Val(), "master_replid"),
		evicted: cache.InfoNumber(stats.Val(), "evicted_keys"),
		swaps:   cache.InfoField(commands.Val(), "cmdstat_swapdb"),
		setIDs:  cache.InfoField(commands.Val(), "cmdstat_xsetid"),
	}, nil
}

var (
	errReplaced = errors.New("its data may have been replaced while keys were copied")
	errSwapped  = errors.New("SWAPDB has run on it while keys were copied")
)

// noteUntracked counts as changed what tracking is silent on. That is the streams that have consumer groups, or had
// some when they were copied (XREADGROUP, XACK, XCLAIM, XGROUP), and all streams after an XSETID. After a SWAPDB, which
// a script can send, any key may have changed, and the attempt fails.
func (m *mirror) noteUntracked(ctx context.Context) error {
	now, err := readState(ctx, m.from, m.d.h.From)
	if err != nil {
		return err
	}
	if now.swaps != m.began.swaps {
		return serverError(m.d.h.From, errSwapped)
	}
	for _, to := range m.targets {
		streams := slices.Collect(maps.Keys(to.streams))
		if now.setIDs != m.began.setIDs {
			m.changes.note(streams...)
			continue
		}
		for batch := range slices.Chunk(streams, m.d.c.cfg.Batch) {
			for server, client := range map[string]*redis.Client{m.d.h.From: to.originals, to.name: to.copies} {
				grouped, err := m.d.c.scripts.grouped.Run(ctx, client, batch).StringSlice()
				if err != nil {
					return serverError(server, err)
				}
				m.changes.note(grouped...)
			}
		}
	}
	return nil
}

// addFlushed adds to the changed keys those that a flush on the source has deleted. It may have been of any database,
// and an application that flushes its own again and again must not keep another one from moving.
func (m *mirror) addFlushed(ctx context.Context, changed map[string]struct{}, held bool) error {
	now, err := readState(ctx, m.from, m.d.h.From)
	if err != nil {
		return err
	}
	if now.replID != m.began.replID {
		return serverError(m.d.h.From, errReplaced)
	}
	for _, to := range m.targets {
		spared, err := m.spared(ctx, to, changed)
		if err != nil {
			return err
		}
		if spared {
			continue
		}
		err = m.eachCopy(ctx, to, held, func(keys []string) error {
			gone, err := m.d.c.scripts.living.Run(ctx, to.originals, keys, false).StringSlice()
			for _, key := range gone {
				changed[key] = struct{}{}
			}
			return serverError(m.d.h.From, err)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// eachCopy goes through the copies on a destination after a flush. It fails if commands would wait long for that.
func (m *mirror) eachCopy(ctx context.Context, to *mirrored, held bool, visit func(keys []string) error) (err error) {
	names := to.listed
	if to.mayEvict() {
		if names, err = to.copies.DBSize(ctx).Result(); err != nil {
			return serverError(to.name, err)
		}
	}
	switch {
	case held && names > verifiedInHold:
		return serverError(m.d.h.From, errors.New("a large database was flushed just before the hold"))
	case to.mayEvict():
		return m.d.eachCopy(ctx, m.t, to.destination, to.copies, visit)
	}
	return to.eachListed(ctx, visit)
}

// spared reports whether it is certain that the flush was not of a destination's database: one of its keys exists on
// the source, and tracking has not named it since the catch-up before, so it was not written anew after the flush.
func (m *mirror) spared(ctx context.Context, to *mirrored, changed map[string]struct{}) (bool, error) {
	keys, err := to.client.SRandMemberN(ctx, to.ledger, witnesses).Result()
	if err != nil {
		return false, serverError(to.name, err)
	}
	keys = slices.DeleteFunc(keys, func(key string) bool { _, is := changed[key]; return is })
	if keys, err = m.d.c.scripts.existing.Run(ctx, to.originals, keys).StringSlice(); err != nil {
		return false, serverError(m.d.h.From, err)
	}
	return m.changes.anyUnchanged(ctx, keys)
}

// verify makes sure that no destination has lost copies, by a resync or by evicting what it may not, and that one which
// takes a whole database has nothing else in it.
func (m *mirror) verify(ctx context.Context, held bool) error {
	for at, to := range m.targets {
		now, err := readState(ctx, to.client, to.name)
		switch {
		case err != nil:
			return err
		case now.replID != to.state.replID:
			return serverError(to.name, errReplaced)
		case now.swaps != to.state.swaps:
			return serverError(to.name, errSwapped)
		case to.mayEvict() && !held:
			err = m.requireAllowance(ctx, to)
		case !to.mayEvict() && now.evicted != to.state.evicted:
			to.state = now
			err = m.findEvicted(ctx, to, held)
		}
		if err == nil && at.db > 0 {
			err = m.findForeign(ctx, to)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// requireAllowance fails if an operator has changed a policy or a mode during the copy, so that all keys must arrive.
func (m *mirror) requireAllowance(ctx context.Context, to *mirrored) error {
	source, err := m.d.c.evictionOf(ctx, m.d.c.deps.Current(), m.d.h.From, m.from)
	if err == nil && !source.freely {
		err = serverError(m.d.h.From, fmt.Errorf("it no longer evicts freely, and %s may have evicted its keys", to.name))
	}
	return err
}

// findForeign fails if a whole database has more keys on its destination than were copied there.
func (m *mirror) findForeign(ctx context.Context, to *mirrored) error {
	if to.mayEvict() { // its ledger may be incomplete
		n, err := to.copies.DBSize(ctx).Result()
		if err == nil && n > to.listed {
			return stop("%s cannot take database %d: another program writes to it there", to.name, to.db)
		}
		return serverError(to.name, err)
	}
	n, err := m.d.c.scripts.surplus.Run(ctx, to.client, []string{to.ledger}, to.db).Int64()
	if err == nil && n > 0 {
		return occupied(place{to.name, to.db}, "keys that another program has written during the move")
	}
	return serverError(to.name, err)
}

// findEvicted fails if the destination has lost its ledger, or a listed key that the source has for long. While
// commands are held, it looks for keys only if they are few.
func (m *mirror) findEvicted(ctx context.Context, to *mirrored, held bool) error {
	full := stop("%s evicts the keys that it gets from %s: give it more memory", to.name, m.d.h.From)
	n, err := to.client.SCard(ctx, to.ledger).Result()
	switch {
	case err != nil:
		return serverError(to.name, err)
	case n < to.listed:
		return full
	case held && n > verifiedInHold:
		return nil
	}
	return to.eachListed(ctx, func(keys []string) error {
		keys, err := m.d.c.scripts.living.Run(ctx, to.copies, keys, false).StringSlice()
		if err != nil || len(keys) == 0 {
			return serverError(to.name, err)
		}
		keys, err = m.d.c.scripts.living.Run(ctx, to.originals, keys, true).StringSlice()
		if err != nil || len(keys) == 0 {
			return serverError(m.d.h.From, err)
		}
		return full
	})
}
