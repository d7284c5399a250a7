package systemtest

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"
)

// A goal is how long TestProof runs, and what it must have checked by then. A run that is short of it goes on for up to
// three times as long.
type goal struct {
	length                time.Duration
	reads, writes         int64 // of rows
	handovers, migrations int
}

// proofGoal is the goal of the short run, unless RINGSIDE_PROOF asks for more. The lanes decide on the rest.
func proofGoal(t *testing.T) goal {
	t.Helper()
	text := os.Getenv("RINGSIDE_PROOF")
	if text == "" {
		return goal{length: 15 * time.Second, reads: 5000, writes: 200}
	}
	length, err := time.ParseDuration(text)
	if err != nil {
		t.Fatalf("RINGSIDE_PROOF: %v", err)
	}
	return goal{length: length, reads: int64(200_000 * length.Minutes()), writes: int64(10_000 * length.Minutes())}
}

// missing says what a run lacks of the goal; nothing once it has reached it.
func (g goal) missing(p *proof) (lacks []string) {
	want := func(what string, got, least int64) {
		if got < least {
			lacks = append(lacks, fmt.Sprintf("%d of %d %s", got, least, what))
		}
	}
	want("reads of rows", p.counted.reads.Load(), g.reads)
	want("writes of rows", p.counted.acknowledged.Load(), g.writes)
	want("writes by SQL", p.sqlWrites.Load(), g.writes/sqlFewer)
	want("reads of plain keys", p.countedPlain.reads.Load(), g.reads/plainFewer)
	want("writes of plain keys", p.countedPlain.acknowledged.Load(), g.writes/plainFewer)
	want("hand-overs", int64(p.handovers()), int64(g.handovers))
	want("migrations", p.migrations.Load(), int64(g.migrations))
	return lacks
}

// A pace adds clients to a run that falls behind its goal. While everything fails a client mostly waits for a server
// that is paused or cut off, so more clients get more checked in the same time, and more of their requests overlap.
type pace struct {
	p                            *proof
	goal                         goal
	sql                          *sqlWriter
	readers, writers, sqlWriters int // that were added
}

// keep is called now and then, with the time for which the schedule has run. The clients that it adds leave when
// stays ends.
func (k *pace) keep(stays context.Context, past time.Duration) {
	const (
		lead      = 1.1 // a little ahead of the goal, since the rate varies with the failures
		mostAdded = 3   // times as many clients as a run begins with
	)
	share := min(1, lead*past.Seconds()/k.goal.length.Seconds())
	catchUp := func(got, wanted int64, added *int, first int, client func(context.Context)) {
		if float64(got) >= share*float64(wanted) || *added >= mostAdded*first {
			return
		}
		for range first / 2 {
			*added++
			k.p.group.Go(func() { client(stays) })
		}
	}
	catchUp(k.p.counted.reads.Load(), k.goal.reads, &k.readers, proofReaders, k.p.reader)
	catchUp(k.p.counted.acknowledged.Load(), k.goal.writes, &k.writers, proofWriters, k.p.writer)
	catchUp(k.p.sqlWrites.Load(), k.goal.writes/sqlFewer, &k.sqlWriters, proofSQLWriters, k.sql.run)
	k.p.t.Logf("after %v, with %d readers, %d writers and %d by SQL, not yet reached: %q", past.Round(time.Second),
		proofReaders+k.readers, proofWriters+k.writers, proofSQLWriters+k.sqlWriters, k.goal.missing(k.p))
}
