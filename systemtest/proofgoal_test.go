package systemtest

import (
	"fmt"
	"math"
	"os"
	"testing"
	"time"
)

// A goal is how long TestProof runs, and what it must have checked by then. A run that is short of it goes on until
// its limit.
type goal struct {
	length                time.Duration
	reads, writes         int64 // of rows; but see counted
	handovers, migrations int
	// nearHits is the least share of all reads that a run with the near cache serves from memory.
	nearHits float64
	turns    int // how often it is turned off and on again
}

// proofGoal is the goal of the short run, unless RINGSIDE_PROOF asks for more. The lanes decide on the rest.
func proofGoal(t *testing.T, near bool, short time.Duration) goal {
	t.Helper()
	text := os.Getenv("RINGSIDE_PROOF")
	switch {
	case text == "" && near: // in so short a time, one failure or a busy machine can decide the share
		return goal{length: short, reads: 5000, writes: 200, nearHits: 0.02}
	case text == "":
		return goal{length: short, reads: 5000, writes: 200}
	}
	length, err := time.ParseDuration(text)
	if err != nil {
		t.Fatalf("RINGSIDE_PROOF: %v", err)
	}
	g := goal{length: length, reads: int64(200_000 * length.Minutes()), writes: int64(10_000 * length.Minutes())}
	if near {
		g.nearHits = 0.5
	}
	return g
}

// limit is when a run gives up. Its goal is a count and no rate, so a slow machine gets the time for it.
func (g goal) limit() time.Duration { return 10 * max(g.length, time.Minute) }

// missing says what a run lacks of the goal; nothing once it has reached it.
func (g goal) missing(p *proof) (lacks []string) {
	want := func(what string, got, least int64) {
		if got < least {
			lacks = append(lacks, fmt.Sprintf("%d of %d %s", got, least, what))
		}
	}
	want("reads", g.counted(p), g.reads)
	want("writes of rows", p.counted.acknowledged.Load(), g.writes)
	want("writes by SQL", p.sqlWrites.Load(), g.writes/sqlFewer)
	want("plain commits", p.sqlCommits.plain.Load(), 1)
	want("reads of plain keys", p.countedPlain.reads.Load(), g.reads/plainFewer)
	want("writes of plain keys", p.countedPlain.acknowledged.Load(), g.writes/plainFewer)
	want("hand-overs", int64(p.handovers()), int64(g.handovers))
	want("migrations", p.migrations.Load(), int64(g.migrations))
	if n := p.near; n != nil {
		hits := g.hitsWanted(p)
		want("reads of rows", p.counted.reads.Load(), g.reads/4)
		want("near hits", n.hits(), hits)
		want("near hits of rows", n.rowHits.Load(), hits/kindFewer)
		want("near hits of plain keys", n.plainHits.Load(), hits/kindFewer)
		want("turns of the near cache", n.turns.Load(), int64(g.turns))
	}
	return lacks
}

// counted returns the reads that count toward the goal: those of rows, and with the near cache all.
func (g goal) counted(p *proof) int64 {
	if p.near != nil {
		return p.allReads()
	}
	return p.counted.reads.Load()
}

// reached reports whether a run may end. The share of hits needs a margin: it can fall while the last failures end.
func (g goal) reached(p *proof) bool {
	g.nearHits *= 1.05
	return len(g.missing(p)) == 0
}

// hitsWanted is how many near hits the reads up to now call for.
func (g goal) hitsWanted(p *proof) int64 {
	return int64(math.Ceil(g.nearHits * float64(p.allReads())))
}
