package sqlstats

import "time"

const (
	// Period is about how far Recent looks back.
	Period = time.Minute
	// SampleEvery is how often a History wants a sample.
	SampleEvery = 10 * time.Second
)

// Recent is what was counted in the last Span.
type Recent struct {
	Span                                  time.Duration
	Transactions, Queries, Received, Sent uint64
	TransactionTime, QueryTime, WaitTime  time.Duration
	Overloaded, ResultFaults              uint64
}

// History remembers the counts of the last Period. The zero value has no sample. It is for one goroutine.
type History struct {
	samples [Period/SampleEvery + 1]sample
	taken   int
}

type sample struct {
	at     time.Time
	counts Counts
}

// Sample records the counts, in place of the oldest ones if the history is full.
func (h *History) Sample(now time.Time, c Counts) {
	h.samples[h.taken%len(h.samples)] = sample{now, c}
	h.taken++
}

// Recent returns by how much c has grown since the oldest sample.
func (h *History) Recent(now time.Time, c Counts) Recent {
	if h.taken == 0 {
		return Recent{}
	}
	oldest := h.samples[max(0, h.taken-len(h.samples))%len(h.samples)]
	was := oldest.counts
	return Recent{
		Span:         now.Sub(oldest.at),
		Transactions: c.Transactions - was.Transactions, Queries: c.Queries - was.Queries,
		Received: c.Received - was.Received, Sent: c.Sent - was.Sent,
		TransactionTime: c.TransactionTime - was.TransactionTime, QueryTime: c.QueryTime - was.QueryTime,
		WaitTime: c.WaitTime - was.WaitTime, Overloaded: c.Overloaded - was.Overloaded,
		ResultFaults: c.ResultFaults - was.ResultFaults,
	}
}
