package schema

import "time"

// Stamps sum up a shard's catalogs. They mean the same in every sidecar, so a poll's answer carries them.
type Stamps struct {
	Whole  string // as Snapshot.Stamp
	SetUp  string // pgcatalog.SetUpStampSQL
	Roles  string // pgcatalog.RolesStampSQL
	Secret string // the row version of the results' secret; empty: unknown
	// Started and Configured are when the server has started and has read its files, in microseconds of its clock. Each
	// session has a slightly different Configured.
	Started, Configured int64
}

// Polled is what the polls have last said of a shard's catalogs. The zero value has expired.
type Polled struct {
	Stamps
	Freshness
	// Logins counts the changes that may give a session other roles or settings, though Whole stays the same.
	Logins uint64

	heard time.Time // when Whole first had its value
}

// Refutes reports whether s may be outdated. A snapshot that is newer than the polls' stamps differs from them too.
func (p Polled) Refutes(s *Snapshot) bool {
	return p.Whole != s.Stamp && (p.asked.After(s.asked) || p.heard.After(s.asked))
}

// next returns what follows p when other stamps are heard, and whether anything has changed that results rest on.
func (p Polled) next(s Stamps, asOf, now time.Time) (next Polled, changed bool) {
	next = Polled{s, Freshness{asOf, CheckEvery}, p.Logins, p.heard}
	if s.Started == p.Started {
		next.Configured = max(s.Configured, p.Configured)
	}
	if s.Roles != p.Roles || s.Started != p.Started || next.Configured != p.Configured {
		next.Logins++
	}
	if s.Whole != p.Whole {
		next.heard = now
	}
	return next, s.Whole != p.Whole || s.Secret != p.Secret || next.Logins != p.Logins
}

// changes has the last two times at which a poll of any shard has told of a change.
type changes struct{ last, previous time.Time }

// NotePoll takes the stamps that a shard had at asOf or later, unless it knows newer ones.
func (w *Watcher) NotePoll(shard string, stamps Stamps, asOf time.Time) {
	s := w.shard(shard)
	s.mu.Lock()
	defer s.mu.Unlock()
	if !asOf.After(s.polled.asked) {
		return
	}
	var changed bool
	s.polled, changed = s.polled.next(stamps, asOf, time.Now())
	if changed {
		w.noteChange()
	}
}

func (w *Watcher) noteChange() {
	w.mu.Lock() // so that the time never goes back
	defer w.mu.Unlock()
	next := &changes{last: time.Now()}
	if before := w.changes.Load(); before != nil {
		next.previous = before.last
	}
	w.changes.Store(next)
}

// Polled returns the newest stamps that NotePoll has taken for a shard.
func (w *Watcher) Polled(shard string) Polled {
	s := w.shard(shard)
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.polled
}

// Confirm reports whether recent polls have found each shard to have its snapshot, and returns the freshness of the
// oldest of them.
func (w *Watcher) Confirm(shards []string, snapshots []*Snapshot, now time.Time) (oldest Freshness, ok bool) {
	for i, shard := range shards {
		polled := w.Polled(shard)
		if polled.Due(now) || polled.Whole != snapshots[i].Stamp {
			return Freshness{}, false
		}
		if i == 0 || polled.asked.Before(oldest.asked) {
			oldest = polled.Freshness
		}
	}
	return oldest, true
}

// ChangedSince reports whether Polled has changed for any shard after t. It returns a time that is no later than the
// first such change. It neither blocks nor allocates.
func (w *Watcher) ChangedSince(t time.Time) (at time.Time, changed bool) {
	switch c := w.changes.Load(); {
	case c == nil || !c.last.After(t):
		return time.Time{}, false
	case c.previous.After(t):
		return t, true
	default:
		return c.last, true
	}
}
