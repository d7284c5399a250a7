package sqlstats

import (
	"cmp"
	"hash/fnv"
	"slices"
	"strings"
	"time"
)

const (
	// maxShapes bounds a Table. When it is full, it keeps keptShapes by each of four measures.
	maxShapes  = 1000
	keptShapes = maxShapes / 5
	// A longer text loses its middle, where a query has its columns.
	textHead, textTail = 400, 600
	// maxReason bounds a reason, which may name what a client has chosen.
	maxReason = 300
	// mostlyOnReplicas is the ratio of calls on replicas to those on the primary from which the rest need no reason.
	mostlyOnReplicas = 9
)

// Shape is what the statements with one normalized text have come to.
type Shape struct {
	ID   uint64 // a hash of the whole text, equal on all sidecars
	Text string
	Sums
	Narrowed string // that of its last lookup

	causes missCauses
	listed bool   // it is in the table
	used   uint64 // the table's number of its last record
}

// InvalidatedBy returns the table whose writes keep invalidating the shape's results, or "".
func (s *Shape) InvalidatedBy() string { return s.causes.leading() }

func (s *Shape) add(r *Record) {
	s.Sums.add(r)
	if r.Lookup != NoLookup {
		s.Narrowed = r.Narrowed
		s.causes.add(r)
	}
}

// Sums are those of some records.
type Sums struct {
	Calls, Errors, Rows  uint64
	Hits, Misses         uint64
	Time, Longest, Saved time.Duration
	ByRoute              [Routes]uint64
	OnReplicas           uint64 // the part of ByRoute[OneShard] that replicas have run

	// These are of the last record that had one.
	State, Refusal, Bypass string
	NotOnReplica           Reason
}

func (s *Sums) add(r *Record) {
	if !r.Continued {
		s.Calls++
		s.ByRoute[r.Route]++
	}
	s.Rows, s.Time, s.Longest, s.Saved = s.Rows+r.Rows, s.Time+r.Took, max(s.Longest, r.Took), s.Saved+r.Saved
	if r.State != "" {
		s.Errors, s.State = s.Errors+1, r.State
	}
	switch r.Lookup {
	case Hit:
		s.Hits++
	case Miss:
		s.Misses++
	}
	switch reason := r.Reason; {
	case r.Route == Refused:
		s.Refusal = cutReason(reason)
	case reason != "":
		s.Bypass = cutReason(reason)
	case r.Lookup != NoLookup && s.Hits+s.Misses > s.Calls/2:
		s.Bypass = "" // it is cached by now
	}
	if r.OnReplica {
		s.OnReplicas++
	}
	switch onPrimary := s.ByRoute[OneShard] - s.OnReplicas; {
	case r.NotOnReplica.Text != "":
		s.NotOnReplica = Reason{cutReason(r.NotOnReplica.Text), r.NotOnReplica.At}
	case r.OnReplica && s.OnReplicas > mostlyOnReplicas*onPrimary:
		s.NotOnReplica = Reason{}
	}
}

func cutReason(reason string) string {
	if len(reason) <= maxReason {
		return reason
	}
	return reason[:maxReason] + "..."
}

// Table keeps the shapes and the forms that matter most, in bounded memory. The zero value is empty. It is for one
// goroutine.
type Table struct {
	byID    map[uint64]*Shape
	records uint64
	all     Sums
	forms   forms
}

// Shape returns the shape of a normalized text. A new one enters the table with its first record. A caller may keep the
// shape for later records, also when the table has dropped it.
func (t *Table) Shape(text []byte) *Shape {
	hash := fnv.New64a()
	hash.Write(text)
	id := hash.Sum64()
	if s := t.byID[id]; s != nil {
		return s
	}
	if len(text) > textHead+textTail {
		text = slices.Concat(text[:textHead], []byte(" … "), text[len(text)-textTail:])
	}
	return &Shape{ID: id, Text: strings.ToValidUTF8(string(text), "\ufffd")}
}

// Add counts a record. It allocates nothing if the table has the shape.
func (t *Table) Add(r *Record) {
	s := r.Shape
	if !s.listed {
		s = t.list(s)
	}
	t.records++
	s.used = t.records
	s.add(r)
	t.all.add(r)
	t.forms.add(r)
}

// list returns the table's shape with the ID of s, which is s unless there is another.
func (t *Table) list(s *Shape) *Shape {
	if other := t.byID[s.ID]; other != nil {
		return other
	}
	if t.byID == nil {
		t.byID = map[uint64]*Shape{}
	}
	if len(t.byID) == maxShapes {
		t.makeRoom()
	}
	t.byID[s.ID], s.listed = s, true
	return s
}

// makeRoom drops the shapes that lead neither in time, calls nor errors, and were not used lately. The last rule gives
// a new shape the time to catch up.
func (t *Table) makeRoom() {
	type ranked struct {
		shape *Shape
		value uint64
	}
	all := make([]ranked, 0, len(t.byID))
	for _, s := range t.byID {
		all, s.listed = append(all, ranked{shape: s}), false
	}
	for _, measure := range []func(*Shape) uint64{
		func(s *Shape) uint64 { return uint64(s.Time + s.Saved) },
		func(s *Shape) uint64 { return s.Calls },
		func(s *Shape) uint64 { return s.Errors },
		func(s *Shape) uint64 { return s.used },
	} {
		for i := range all {
			all[i].value = measure(all[i].shape)
		}
		slices.SortFunc(all, func(a, b ranked) int { return cmp.Compare(b.value, a.value) })
		for _, r := range all[:keptShapes] {
			r.shape.listed = r.shape.listed || r.value > 0
		}
	}
	for _, r := range all {
		if s := r.shape; !s.listed {
			s.Sums, s.Narrowed, s.causes = Sums{}, "", missCauses{}
			delete(t.byID, s.ID)
		}
	}
}

// Shapes is a copy of a Table.
type Shapes struct {
	All  Sums // also of the shapes that were dropped
	Kept []Shape

	Forms   []Form // one may be there once for each event loop
	Queries uint64 // the calls of all forms, also of those that were not kept
}

// Copy returns the shapes in no order.
func (t *Table) Copy() Shapes {
	c := Shapes{All: t.all, Kept: make([]Shape, 0, len(t.byID)), Forms: t.forms.copy(), Queries: t.forms.queries}
	for _, s := range t.byID {
		c.Kept = append(c.Kept, *s)
	}
	return c
}
