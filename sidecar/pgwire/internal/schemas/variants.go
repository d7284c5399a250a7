package schemas

import (
	"context"
	"slices"
	"sync"
	"time"

	"ringside/internal/schema"
	"ringside/internal/sql/bind"
)

// This file finds the shards whose functions differ from the home shard's, as while a migration that bypasses the port
// goes from shard to shard. A variant is the schema of such a shard. It tells what code does there, and routes nothing.

// variants has what was last found of each shard, by its name.
type variants struct{ byShard sync.Map }

func (s *Source) variantOf(shard string) *variant {
	found, ok := s.variants.byShard.Load(shard)
	if !ok {
		found, _ = s.variants.byShard.LoadOrStore(shard, &variant{checks: s.watcher.NewFlight()})
	}
	return found.(*variant)
}

type variant struct {
	checks *schema.Flight

	mu   sync.Mutex
	last variantCheck
}

// variantCheck is the outcome of one comparison of a shard with the home shard.
type variantCheck struct {
	schema *bind.Schema // nil: the home shard has all of its functions
	stamp  string       // of the snapshot behind schema

	began  time.Time
	load   uint64 // Source.verified by then
	polled string // the shard's polled stamp by then
	failed bool   // schema is that of an earlier check
}

// holds reports whether nothing suggests another check. DDL through any sidecar is followed by a load.
func (c variantCheck) holds(load uint64, polled schema.Polled, now time.Time) bool {
	switch age := now.Sub(c.began); {
	case c.failed:
		return age < minInterval
	case c.began.IsZero() || c.load != load:
		return false
	case polled.Due(now):
		return age < schema.CheckEvery
	}
	return c.polled == polled.Whole
}

func (v *variant) get() variantCheck {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.last
}

func (v *variant) set(c variantCheck) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.last = c
}

// Variant returns the schema of a shard that has a function which the home shard lacks or defines otherwise, and else
// nil. It reports false if CheckVariant is due. It does not wait for a shard.
func (s *Source) Variant(shard string) (_ *bind.Schema, current bool) {
	last := s.variantOf(shard).get()
	return last.schema, last.holds(s.verified.Load(), s.watcher.Polled(shard), time.Now())
}

// CheckVariant renews what Variant returns. If the shard has no such function, that costs it one small query, and the
// home shard none. After an error the last answer stays. ctx ends only the wait.
func (s *Source) CheckVariant(ctx context.Context, shard string) error {
	v := s.variantOf(shard)
	return v.checks.Do(ctx, func(ctx context.Context) (err error) {
		if _, current := s.Variant(shard); current { // by the check that this one has waited for
			return nil
		}
		next := v.get()
		next.began, next.load, next.polled = time.Now(), s.verified.Load(), s.watcher.Polled(shard).Whole
		if p := s.panics.Run(func() { err = s.compare(ctx, shard, &next) }); p != nil {
			err = p
		}
		next.failed = err != nil
		if next.failed {
			next.began = time.Now()
		}
		v.set(next)
		return err
	})
}

// compare brings the schema of c up to date.
func (s *Source) compare(ctx context.Context, shard string, c *variantCheck) error {
	digests, err := s.watcher.FunctionDigests(ctx, shard)
	if err != nil {
		return err
	}
	if s.loaded.Load().hasFunctions(digests) {
		c.schema, c.stamp = nil, ""
		return nil
	}
	snapshot, err := s.watcher.Refresh(ctx, shard)
	if err == nil && snapshot.Stamp != c.stamp {
		c.schema, c.stamp = bind.NewSchema(snapshot.Snapshot, nil), snapshot.Stamp
	}
	return err
}

// hasFunctions reports whether the home shard is known to have the functions of these digests. l may be nil.
func (l *loaded) hasFunctions(digests []string) bool {
	lacks := func(digest string) bool {
		if l == nil {
			return true
		}
		_, found := slices.BinarySearch(l.functions, digest)
		return !found
	}
	return !slices.ContainsFunc(digests, lacks)
}
