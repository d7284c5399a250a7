package proxy

import (
	"maps"
	"time"

	"ringside/internal/evloop"
	"ringside/internal/wait"
	"ringside/resp"
)

// totals are the counts in INFO that only grow.
type totals struct {
	commands              uint64
	traffic               evloop.Traffic
	connections, rejected uint64
	rowHits, rowMisses    uint64
}

func (t *totals) add(o totals) {
	t.commands += o.commands
	t.traffic.In += o.traffic.In
	t.traffic.Out += o.traffic.Out
	t.connections += o.connections
	t.rejected += o.rejected
	t.rowHits += o.rowHits
	t.rowMisses += o.rowMisses
}

// since returns what was counted after the earlier totals.
func (t totals) since(earlier totals) totals {
	t.commands -= earlier.commands
	t.traffic.In -= earlier.traffic.In
	t.traffic.Out -= earlier.traffic.Out
	t.connections -= earlier.connections
	t.rejected -= earlier.rejected
	t.rowHits -= earlier.rowHits
	t.rowMisses -= earlier.rowMisses
	return t
}

// totals returns the worker's since its start.
func (m *meter) totals() totals {
	w := m.worker
	t := totals{traffic: w.loop.Traffic(), rowHits: w.stats.hits, rowMisses: w.stats.misses}
	for _, n := range w.stats.commands {
		t.commands += n
	}
	if s := w.server; w == s.workers[0] { // the server counts these, and they must be in the sum once
		t.connections, t.rejected = uint64(s.lastID.Load()), s.refusedClients.Load()
	}
	return t
}

// meter is what one worker keeps for INFO alone. CONFIG RESETSTAT clears it, and notes where the counts stand that
// Prometheus sees too: those never go back.
type meter struct {
	spent            []time.Duration   // on requests, indexed as stats.commands
	rejected, failed []uint64          // likewise
	errorReplies     map[string]uint64 // by their first word
	callsAtReset     []uint64
	atReset          totals
	older, newer     totalsAt // for rates

	worker *worker // nil in a sum of stats
}

type totalsAt struct {
	totals
	at int64 // worker.now
}

func newMeter() meter {
	return meter{
		spent: make([]time.Duration, commandSlots+1), errorReplies: map[string]uint64{},
		rejected: make([]uint64, commandSlots+1), failed: make([]uint64, commandSlots+1),
		callsAtReset: make([]uint64, commandSlots+1),
	}
}

// Scripts can make up the first words of errors. Those beyond these bounds are counted only in the total.
const (
	maxErrorCodes  = 128
	maxErrorCode   = 64 // bytes
	otherErrorCode = ""
)

// countFailure counts a request that ends in an error reply. One that was refused has no command of its own, and
// counts against its client's latest.
func (s *stats) countFailure(r *request, reply []byte) {
	if int(r.metric) == s.other {
		s.meter.rejected[r.client.last]++
	} else {
		s.meter.failed[r.metric]++
	}
	s.meter.countError(reply)
}

// countError counts an error reply by its first word.
func (m *meter) countError(reply []byte) {
	code := resp.ErrorCode(reply)
	if _, known := m.errorReplies[string(code)]; !known && (len(m.errorReplies) >= maxErrorCodes || !fitsInfo(code)) {
		m.errorReplies[otherErrorCode]++
		return
	}
	m.errorReplies[string(code)]++
}

// fitsInfo reports whether a word can be part of a field's name.
func fitsInfo(word []byte) bool {
	for _, c := range word {
		if c <= ' ' || c > '~' || c == ':' || c == '#' {
			return false
		}
	}
	return len(word) <= maxErrorCode
}

// rateEvery is how often a worker notes its totals. A rate is the mean since the older of the last two notes.
const rateEvery = time.Second

// sampleRates notes the totals, and again after each rateEvery.
func (m *meter) sampleRates() {
	w := m.worker
	w.loop.AfterFunc(wait.Period(rateEvery), func() {
		w.turn()
		m.older, m.newer = m.newer, totalsAt{m.totals(), w.now}
		m.sampleRates()
	})
}

// reset is a worker's part of CONFIG RESETSTAT.
func (m *meter) reset() struct{} {
	w := m.worker
	w.turn()
	clear(m.spent)
	clear(m.rejected)
	clear(m.failed)
	clear(m.errorReplies)
	copy(m.callsAtReset, w.stats.commands)
	m.atReset = m.totals()
	m.older = totalsAt{m.atReset, w.now}
	m.newer = m.older
	return struct{}{}
}

// activity is what INFO shows of the sidecar's own work: of one worker, or of all.
type activity struct {
	// Since the start, or since CONFIG RESETSTAT.
	totals
	byCommand    map[int]commandActivity // by command.index
	errorReplies map[string]uint64

	// Per second.
	commandRate, inRate, outRate float64

	// At present.
	clients, blocked, subscribers int
	upstreams, inFlight           int
	tracking                      trackingCounts
}

type commandActivity struct {
	calls, rejected, failed uint64
	spent                   time.Duration
}

func (c commandActivity) plus(o commandActivity) commandActivity {
	return commandActivity{c.calls + o.calls, c.rejected + o.rejected, c.failed + o.failed, c.spent + o.spent}
}

func (m *meter) activity() activity {
	w := m.worker
	w.turn()
	all := m.totals()
	recent := all.since(m.older.totals)
	seconds := max(time.Duration(w.now-m.older.at), rateEvery).Seconds()
	a := activity{
		totals: all.since(m.atReset), byCommand: map[int]commandActivity{}, errorReplies: maps.Clone(m.errorReplies),
		commandRate: float64(recent.commands) / seconds,
		inRate:      float64(recent.traffic.In) / seconds,
		outRate:     float64(recent.traffic.Out) / seconds,
		clients:     len(w.roster.clients),
		tracking:    w.tracker.counts(),
	}
	for i, n := range w.stats.commands[:w.stats.other] {
		if calls := n - m.callsAtReset[i]; calls > 0 || m.rejected[i] > 0 {
			a.byCommand[i] = commandActivity{calls, m.rejected[i], m.failed[i], m.spent[i]}
		}
	}
	for _, cl := range w.roster.clients {
		if cl.isBlocked() {
			a.blocked++
		}
		if cl.isSubscribed() {
			a.subscribers++
		}
	}
	a.upstreams, a.inFlight = w.countUpstreams()
	return a
}

// gatherActivity sums the activity of all workers, as gather does. Not to be called on a loop.
func (s *Server) gatherActivity() *activity {
	sum := &activity{byCommand: map[int]commandActivity{}, errorReplies: map[string]uint64{}}
	for _, a := range collect(s, func(w *worker) activity { return w.stats.meter.activity() }) {
		sum.add(a.totals)
		for i, c := range a.byCommand {
			sum.byCommand[i] = sum.byCommand[i].plus(c)
		}
		for code, n := range a.errorReplies {
			sum.errorReplies[code] += n
		}
		sum.commandRate += a.commandRate
		sum.inRate += a.inRate
		sum.outRate += a.outRate
		sum.clients += a.clients
		sum.blocked += a.blocked
		sum.subscribers += a.subscribers
		sum.upstreams += a.upstreams
		sum.inFlight += a.inFlight
		sum.tracking.clients += a.tracking.clients
		sum.tracking.keys += a.tracking.keys
		sum.tracking.items += a.tracking.items
		sum.tracking.prefixes += a.tracking.prefixes
	}
	return sum
}
