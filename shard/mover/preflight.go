package mover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/check"
	"ringside/internal/each"
	"ringside/ring"
	"ringside/shard"
	"ringside/shard/catalog"
)

// Plan is what a request comes to. Nothing was changed.
type Plan struct {
	Parts []catalog.NewPart
	// Refused says why the move would not be begun; empty: nothing speaks against it.
	Refused []string
	// Full names the destinations that would exceed their max_size, which is among the reasons of Refused.
	Full []string
	// Notes are what an operator should know besides.
	Notes []string
	Took  time.Duration // expected
	after int64         // the greatest id of a part that the shards remember
}

const (
	// oldTransaction is how long a transaction that has written may have been open: the cut-over waits for it.
	oldTransaction = 60 * time.Second
	// expectedRate and expectedPart are by what the time is estimated: rows a second, and the time for one part besides.
	expectedRate = 20_000
	expectedPart = 4 * time.Second
)

// schemaVersion is the first that has the view ringside.sharded_table.
const schemaVersion = 11

// Plan works out what a request comes to, and what speaks against it.
func (m *Mover) Plan(ctx context.Context, want Request) (Plan, error) {
	ctx, cancel := context.WithTimeout(ctx, m.cfg.Preflight)
	defer cancel()
	if want.Rate < 0 {
		return Plan{}, fmt.Errorf("a rate of %d rows a second: it must be above 0", want.Rate)
	}
	r := m.deps.Ring()
	list, err := flows(r, want)
	err = cmp.Or(m.keyMoves(ctx, want.Key), err) // what is refused of a key may be so because it is on its way
	if err != nil {
		return Plan{}, err
	}
	sharded, err := m.deps.sharded(ctx)
	if err != nil {
		return Plan{}, err
	}
	var p Plan
	var reasons shardReasons
	leaving, coming := map[string][]uint16{}, map[string][]uint16{}
	for _, f := range list {
		if f.From == f.To { // nothing is copied
			coming[f.To] = []uint16{}
			continue
		}
		leaving[f.From] = append(leaving[f.From], f.Vnodes...)
		coming[f.To] = append(coming[f.To], f.Vnodes...)
	}
	facts := map[string]shardFacts{}
	holds := map[string]estimate{}
	involved := slices.DeleteFunc(slices.Clone(r.Shards), func(name string) bool {
		return leaving[name] == nil && coming[name] == nil
	})
	said, errs := make([]shardFacts, len(involved)), make([]error, len(involved))
	each.Parallel(involved, func(i int, name string) { // all at once, since a shard with many tables takes seconds
		said[i], errs[i] = m.facts(ctx, name, m.deps.withKeyspaces(sharded), leaving[name], coming[name], want.Key)
	})
	for i, name := range involved {
		f, err := said[i], errs[i]
		if err != nil {
			p.Refused = append(p.Refused, fmt.Sprintf("it cannot be looked at: %v", err))
			continue
		}
		if f.version >= schemaVersion {
			f.found = f.findings(m.deps.keyspaceTables(), r.References)
		}
		facts[name] = f
		p.after = max(p.after, f.last)
		reasons.add(name, f.refusals(leaving[name], coming[name]))
		var e estimate
		for _, t := range f.tables {
			e.rows += float64(t.Rows)
			e.bytes += float64(t.Bytes)
		}
		if n := float64(f.owned); n > 0 {
			holds[name] = estimate{e.rows / n, e.bytes / n}
		}
	}
	p.Refused = append(p.Refused, reasons.list()...)
	p.Refused = append(p.Refused, m.copyRefusals(ctx, slices.Sorted(maps.Keys(coming)))...)
	if m.deps.Unmet != nil && len(leaving) > 0 && spreadAfter(r, list) {
		p.Refused = append(p.Refused, m.deps.Unmet(ctx)...)
	}
	for _, f := range list {
		a, b := facts[f.From], facts[f.To]
		if f.From != f.To && a.version >= schemaVersion && b.version >= schemaVersion {
			found := m.judgeFlow(ctx, f, a, b)
			p.Refused, p.Notes = append(p.Refused, found.refused...), append(p.Notes, found.notes...)
		}
	}
	if !r.Settled {
		p.Notes = append(p.Notes, "the ring of cache servers is changing: cut-overs wait until that is done")
	}
	if want.Key != "" {
		list[0].Rows, list[0].Bytes = facts[list[0].From].held, facts[list[0].From].heldBytes
		if list[0].From == list[0].To {
			list[0].Rows, list[0].Bytes = 0, 0
		}
	}
	p.Parts = cut(list, holds)
	var rows, bytes int64
	for _, part := range p.Parts {
		rows, bytes = rows+part.Rows, bytes+part.Bytes
	}
	for name, vnodes := range coming {
		var need int64
		for _, part := range p.Parts {
			if part.To == name {
				need += part.Bytes
			}
		}
		if need == 0 {
			continue
		}
		what := fmt.Sprintf("%d vnodes", len(vnodes))
		if want.Key != "" {
			what = "that key"
		}
		var limit int64
		if m.deps.MaxSize != nil {
			limit = m.deps.MaxSize(name)
		}
		note, refusal := room(name, what, need, facts[name].size, limit)
		p.Notes = append(p.Notes, note)
		if refusal != "" {
			p.Refused, p.Full = append(p.Refused, refusal), append(p.Full, name)
		}
	}
	slices.Sort(p.Notes)
	p.Notes = slices.Compact(p.Notes)
	p.Refused = each.Distinct(p.Refused)
	p.Took = duration(rows, len(p.Parts), want.Rate)
	return p, nil
}

// spreadAfter reports whether several shards own rows once the flows have been carried out. Other
// overrides do not count, since they must not bar the way back to one shard. Pure.
func spreadAfter(r Ring, flows []catalog.NewPart) bool {
	owners := map[uint16]string{}
	shards := map[string]bool{}
	for _, f := range flows {
		shards[f.To] = true
		if f.Key == "" {
			for _, v := range f.Vnodes {
				owners[v] = f.To
			}
		}
	}
	for v := range r.Owners {
		shards[cmp.Or(owners[uint16(v)], r.owner(uint16(v)))] = true
	}
	delete(shards, "")
	return len(shards) > 1
}

// duration estimates how long a move takes. With a rate, a part is compared and cut over while the next one is copied,
// so only the last one adds to the time of copying. Pure.
func duration(rows int64, parts, rate int) time.Duration {
	if rate == 0 || parts == 0 {
		return timeFor(rows, expectedRate) + time.Duration(parts)*expectedPart
	}
	last := 2*timeFor(rows/int64(parts), min(rate, fastest)*checkFactor) + 2*expectedPart
	return max(timeFor(rows, rate)+last, duration(rows, parts, 0))
}

// findings are what a check adds to a plan.
type findings struct{ refused, notes []string }

func (f *findings) add(more findings) {
	f.refused, f.notes = append(f.refused, more.refused...), append(f.notes, more.notes...)
}

// judgeFlow checks what depends on both shards of a flow.
func (m *Mover) judgeFlow(ctx context.Context, flow catalog.NewPart, from, to shardFacts) (found findings) {
	// A required table that one shard has not attached is refused already.
	source, destination := from.attachedAlsoOn(&to), to.attachedAlsoOn(&from)
	if found.refused = differences(from.description, to.description, source, destination); len(found.refused) > 0 {
		return found
	}
	found.notes = check.Texts(to.found, func(f check.Finding) bool { return !f.Blocks() })
	err := onShard(ctx, flow.From, m.deps, func(ctx context.Context, a *pgx.Conn) error {
		return onShard(ctx, flow.To, m.deps, func(ctx context.Context, b *pgx.Conn) error {
			r := route{from: a, to: b, source: flow.From, destination: flow.To, scope: &scope{vnodes: flow.Vnodes, key: flow.Key}}
			partitions, err := r.judgePartitions(ctx, source, destination)
			if err != nil {
				return err
			}
			sequences, err := r.judgeSequences(ctx, source, destination, m.deps)
			if err != nil {
				return err
			}
			found.add(partitions)
			found.add(sequences)
			links, err := r.judgeLinks(ctx, source)
			found.add(links)
			return err
		})
	})
	if err != nil {
		found.refused = append(found.refused, fmt.Sprintf("it cannot be looked at: %v", err))
	}
	return found
}

// attachedAlsoOn returns the shard's tables without those that another shard is required to attach and has not. Pure.
func (f *shardFacts) attachedAlsoOn(other *shardFacts) []table {
	lacking := slices.ContainsFunc(other.required, func(r requirement) bool { return r.among(other.tables) == nil })
	return slices.DeleteFunc(slices.Clone(f.tables), func(t table) bool {
		return lacking && tableNamed(other.tables, t.Name) == nil &&
			slices.ContainsFunc(f.required, func(r requirement) bool { return r.oid == t.OID })
	})
}

// keyMoves says that a shard key is being moved by its override already, or its override is about to end.
func (m *Mover) keyMoves(ctx context.Context, key string) error {
	if key == "" {
		return nil
	}
	journal, err := m.deps.Journal(ctx)
	if err != nil {
		return err
	}
	open, err := journal.OpenParts(ctx)
	if err != nil {
		return err
	}
	for _, p := range open {
		switch {
		case p.Key != key:
		case p.Clear:
			return fmt.Errorf("the override of shard key %s is being cleared by move %d: wait until that is done, or cancel it", shard.QuoteKey(key), p.Move)
		default:
			return fmt.Errorf("an override of shard key %s to shard %s is being set by move %d: wait until that is done, or cancel it", shard.QuoteKey(key), p.To, p.Move)
		}
	}
	return nil
}

// room says how much disk a move needs at a shard, whose database has a size, and why it is refused if there is a limit (0: none) and that is too little. Copying
// writes about as much to the log as to the tables. Pure.
func room(name, what string, need, has, limit int64) (note, refusal string) {
	note = fmt.Sprintf("shard %s needs about %s of disk for %s, and as much again for its log", name, size(need), what)
	if limit == 0 {
		return note + ": PostgreSQL does not say how much is free, nor max_size how large it may become", ""
	}
	if has+2*need > limit {
		refusal = fmt.Sprintf("shard %s has no room: its database is %s, %s would need about %s, log included, and max_size is %s", name, size(has), what, size(2*need), size(limit))
	}
	return note, refusal
}

func size(bytes int64) string {
	switch {
	case bytes >= 10<<30:
		return fmt.Sprintf("%d GiB", bytes>>30)
	case bytes >= 10<<20:
		return fmt.Sprintf("%d MiB", bytes>>20)
	}
	return fmt.Sprintf("%d KiB", bytes>>10)
}

// ErrNothing: the shards have what the weights ask for.
var ErrNothing = errors.New("there is nothing to move")

// RefusedError lists why a move is not begun.
type RefusedError struct{ Reasons []string }

func (e *RefusedError) Error() string { return strings.Join(e.Reasons, "; ") }

// Start writes a move down, to be carried out by whoever drives. The error is ErrNothing, a *RefusedError, or catalog.ErrConflict when some of the
// vnodes are being moved already.
func (m *Mover) Start(ctx context.Context, want Request) (id int64, p Plan, err error) {
	p, err = m.Plan(ctx, want)
	switch {
	case err != nil:
		return 0, p, err
	case len(p.Refused) > 0:
		return 0, p, &RefusedError{p.Refused}
	case len(p.Parts) == 0:
		return 0, p, ErrNothing
	}
	journal, err := m.deps.Journal(ctx)
	if err != nil {
		return 0, p, err
	}
	if id, err = journal.CreatePacedMove(ctx, p.after, want.Rate, p.Parts); err == nil {
		m.Wake()
	}
	return id, p, err
}

// StartForBalancer writes down a plan that nothing speaks against as the balancer's move. The error is
// catalog.ErrConflict when the claim no longer holds.
func (m *Mover) StartForBalancer(ctx context.Context, p Plan, claim catalog.BalancerClaim) (id int64, err error) {
	journal, err := m.deps.Journal(ctx)
	if err != nil {
		return 0, err
	}
	if id, err = journal.CreateBalancerMove(ctx, p.after, p.Parts, claim); err == nil {
		m.Wake()
	}
	return id, err
}

// Vnodes lists those from a to b.
func Vnodes(a, b int) ([]uint16, error) {
	if a < 0 || b < a || b >= ring.Vnodes {
		return nil, fmt.Errorf("vnodes %d-%d: they are numbered 0 to %d", a, b, ring.Vnodes-1)
	}
	out := make([]uint16, 0, b-a+1)
	for v := a; v <= b; v++ {
		out = append(out, uint16(v))
	}
	return out, nil
}
