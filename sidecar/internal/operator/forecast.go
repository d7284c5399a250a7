package operator

import (
	"context"
	"slices"
	"sync"
	"time"

	"ringside/internal/wait"
	"ringside/sidecar/admin"
	"ringside/sidecar/handover"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/topology"
)

const (
	// forecastEvery is how often the hand-overs are looked at, and forecastOver is the time that their rate covers.
	forecastEvery = 200 * time.Millisecond
	forecastOver  = 10 * time.Second
	// notEstimated stands for a total or a time that cannot be told yet.
	notEstimated = -1
)

// Forecaster estimates how many keys each hand-over moves, and when they will have been copied. It sends no command:
// the probes know how many keys the source has, and the driver tells how many of them it has scanned and copied. Set
// the exported fields before use. Safe for concurrent use.
type Forecaster struct {
	Topology *topology.Holder
	Changed  func() <-chan struct{} // returns a channel that is closed at the next change of the topology
	Handover *handover.Carrier
	Health   *reconcile.Health

	mu    sync.Mutex // guards scans
	scans map[handoverID]scanHistory
}

type handoverID struct {
	from  string
	since uint64
}

// Run measures the rate of the hand-overs until ctx ends. It sleeps while there are none.
func (f *Forecaster) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		changed := f.Changed()
		running := f.Handover.Progress()
		f.note(running, time.Now())
		if len(running) == 0 {
			wait.Tick(ctx, changed)
		} else {
			_ = wait.Sleep(ctx, forecastEvery) // the loop tests ctx
		}
	}
	return nil
}

func (f *Forecaster) note(running []handover.Progress, now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	scans := make(map[handoverID]scanHistory, len(running))
	for _, h := range running {
		id := handoverID{h.From, h.Since}
		scans[id] = f.scans[id].with(h.Scanned, now)
	}
	f.scans = scans
}

func (f *Forecaster) rate(h handover.Progress, now time.Time) float64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.scans[handoverID{h.From, h.Since}].rate(now)
}

// handovers returns the progress of each hand-over of t, with its estimates.
func (f *Forecaster) handovers(t *topology.Topology) []admin.HandoverProgress {
	now, conditions := time.Now(), f.Health.Conditions()
	all := []admin.HandoverProgress{}
	for _, h := range f.Handover.Progress() {
		p := admin.HandoverProgress{
			From: h.From, Since: h.Since, Step: h.Step.String(), Done: h.Done,
			Seen: h.Scanned, Carried: h.Carried, Swept: h.Swept,
			Dropped: h.TooBig, Strays: h.Strays.Count, Stopped: h.Stopped,
		}
		if h.Err != nil {
			p.Fault = h.Err.Error()
		}
		var keys int64
		for _, db := range scannedDatabases(t, handoverID{h.From, h.Since}) {
			keys += conditions[h.From].Usage.KeysIn[db]
		}
		p.Total, p.ETA = estimate(h, t.Format(), keys, f.rate(h, now))
		all = append(all, p)
	}
	return all
}

// scannedDatabases returns the databases of its source that a hand-over goes through.
func scannedDatabases(t *topology.Topology, id handoverID) []int {
	i := slices.IndexFunc(t.Handovers, func(h topology.Handover) bool { return h.From == id.from && h.Since == id.since })
	if i < 0 {
		return nil
	}
	databases := t.MovingDatabases(t.Handovers[i])
	if _, newOwners := t.Ledger(t.Handovers[i]); len(newOwners) > 0 {
		return append(databases, 0)
	}
	return databases
}

// estimate returns how many keys a hand-over moves in all, and the seconds until they are copied. keys is how many the
// source has now, and rate how many of them are scanned each second. SCAN returns keys in the order of a hash, so the
// share that moves is the same in the rest as in what has been scanned.
func estimate(h handover.Progress, format int, keys int64, rate float64) (total int64, seconds float64) {
	switchesFirst := format == topology.Format1
	switch {
	case h.Step == topology.Cancelled:
		return notEstimated, notEstimated
	case h.Done, h.Rounds > 0, h.Step == topology.Handed && !switchesFirst:
		return h.Carried, 0
	case h.Scanned == 0, keys == 0:
		return notEstimated, notEstimated
	}
	if switchesFirst {
		keys += h.Carried // those have left the source
	}
	keys = max(keys, h.Scanned)
	total, seconds = notEstimated, notEstimated
	if h.Carried > 0 {
		total = h.Carried + int64(float64(h.Carried)*float64(keys-h.Scanned)/float64(h.Scanned))
	}
	if rate > 0 && h.Err == nil {
		seconds = float64(keys-h.Scanned) / rate
	}
	return total, seconds
}

// scanHistory is when a hand-over's count of scanned keys was seen to grow, the oldest first.
type scanHistory []scanCount

type scanCount struct {
	at      time.Time
	scanned int64
}

// with returns the history after another look. A lower count means that the copy has begun anew.
func (s scanHistory) with(scanned int64, now time.Time) scanHistory {
	switch n := len(s); {
	case n == 0 || scanned < s[n-1].scanned:
		return scanHistory{{now, scanned}}
	case scanned == s[n-1].scanned:
		return s
	}
	for len(s) > 1 && now.Sub(s[0].at) > forecastOver {
		s = s[1:]
	}
	return append(s, scanCount{now, scanned})
}

// rate returns the keys scanned each second. It is 0 before the count has grown, and when it has stopped growing.
func (s scanHistory) rate(now time.Time) float64 {
	if len(s) < 2 {
		return 0
	}
	first, last := s[0], s[len(s)-1]
	took := last.at.Sub(first.at)
	if now.Sub(last.at) > max(forecastOver, took) {
		return 0
	}
	return float64(last.scanned-first.scanned) / took.Seconds()
}
