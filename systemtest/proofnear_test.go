package systemtest

import (
	"context"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ringside/internal/rig"
)

// The near cache in a proof: the rows and some of the plain keys are near, and more clients read one of them again and
// again. Such a read must have every acknowledged write. It may be older than another read for one lease.

const (
	nearKeyspace = "user"
	nearPrefix   = "near:"
	// nearLease is the lease of a proof. shortLease lasts for moments only: a busy machine cannot renew it in time.
	nearLease, shortLease = 50 * time.Millisecond, 5 * time.Millisecond
	// The near registers are not the hottest, whose logs grow too long to be read whole so often.
	firstNearRegister, nearRegisters = 20, 64

	nearReaders = 12
	nearBatch   = 6 // commands in one write
	nearRounds  = 4 // the most writes between two pauses
	nearThink   = 15 * time.Millisecond
	// mixedReaders takes the place of proofReaders. Those read many rows once each, and so mostly miss.
	mixedReaders = 2
	// kindFewer is by which factor the hits of rows, or those of plain keys, may be fewer than those wanted in all.
	kindFewer = 10

	nearLaneName = "near"
)

// nearRun is what a proof counts of the near cache.
type nearRun struct {
	rowHits, plainHits atomic.Int64 // by the sidecars' metric
	turns              atomic.Int64 // how often it was seen to be off and then on again
	readers            atomic.Int64 // that were started
}

func (n *nearRun) hits() int64 { return n.rowHits.Load() + n.plainHits.Load() }

// allReads counts the checked reads of rows and of plain keys.
func (p *proof) allReads() int64 { return p.counted.reads.Load() + p.countedPlain.reads.Load() }

// nearSeed is bounded in the short run, so that it has an outbox, and follows no log.
func nearSeed(t *testing.T) uint64 {
	t.Helper()
	if _, given := givenSeed(t); given || os.Getenv("RINGSIDE_PROOF") != "" {
		return proofSeeds(t)[0]
	}
	return seedOfMode(t, 7)
}

// turnNearOn makes the rows and the prefix near while clients write them.
func (s *schedule) turnNearOn(lease time.Duration) {
	s.p.t.Helper()
	s.p.c.awaitSettled(s.p.t)
	for _, wait := range []string{"--wait=false", "--wait"} {
		s.p.c.First().MustRun("near", "set", nearKeyspace, lease.String(), wait)
		s.p.c.First().MustRun("near", "set", nearPrefix, lease.String(), wait)
	}
}

// runNear starts the readers of near keys, after runPlain, and counts the hits. end stops both.
func (p *proof) runNear() {
	for range nearReaders {
		p.group.Go(func() { p.nearReader(p.t.Context()) })
	}
	p.addUp(map[string]*atomic.Int64{
		`ringside_near_hits_total{kind="row"}`: &p.near.rowHits, `ringside_near_hits_total{kind="plain"}`: &p.near.plainHits,
	})
}

// addUp adds the sidecars' counters to sums, by series, until end. What a sidecar has counted since the last look is
// lost when it is killed, so the sums are too low.
func (p *proof) addUp(sums map[string]*atomic.Int64) {
	for _, s := range p.c.Sidecars {
		p.group.Go(func() { p.addUpOf(s, sums) })
	}
}

func (p *proof) addUpOf(s *rig.Sidecar, sums map[string]*atomic.Int64) {
	last := map[string]int64{}
	for more := true; more; {
		more = p.pause(second / 2)
		metrics, err := s.TryPage("/metrics")
		if err != nil {
			continue
		}
		for series, sum := range sums {
			_, rest, _ := strings.Cut(metrics, "\n"+series+" ")
			text, _, _ := strings.Cut(rest, "\n")
			hits, _ := strconv.ParseFloat(text, 64) // without the metric the run has too few hits
			if int64(hits) < last[series] {         // it was started again
				last[series] = 0
			}
			sum.Add(int64(hits) - last[series])
			last[series] = int64(hits)
		}
	}
}

// nearReader reads one key through one sidecar for a while, then another one. A reader keeps to rows or to plain keys,
// or all would be waiting whenever a shard fails.
func (p *proof) nearReader(stays context.Context) {
	ofRows := p.near.readers.Add(1)%3 != 0
	for stays.Err() == nil && p.pause(readThink) {
		at := rand.IntN(len(p.addrs))
		w, err := open(p.addrs[at])
		if err == nil {
			err = p.repeat(p.drawNearRead(w, at, ofRows))
			w.close()
		}
		if err != nil {
			p.count("near " + codeClosed)
			p.broken(err)
		}
	}
}

// drawNearRead returns a function that reads the same row or near register each time. All are equally likely: the
// hottest rows mostly have the poison of some dead writer.
func (p *proof) drawNearRead(w *wire, at int, ofRows bool) func() error {
	if ofRows {
		rows := slices.Repeat([]*row{p.rows[rand.IntN(len(p.rows))]}, nearBatch)
		return func() error { return p.readBack(w, rows, int16(at+1)) }
	}
	get := p.plain[firstNearRegister+rand.IntN(nearRegisters)].get()
	requests := slices.Repeat([]plainRequest{get}, nearBatch)
	return func() error {
		_, err := p.askPlain(w, at, requests)
		return err
	}
}

// repeat calls read for a second or two. It stops early after a slow call, which cannot have been a hit. While the run
// has few hits it pauses less often; always doing so would make the record too large to check.
func (p *proof) repeat(read func() error) error {
	for range 50 + rand.IntN(100) {
		rounds := nearRounds
		if 3*p.near.hits() > 2*p.allReads() {
			rounds = 1
		}
		for range rounds {
			begun := time.Now()
			if err := read(); err != nil || time.Since(begun) > 2*nearLease {
				return err
			}
		}
		if !p.pause(nearThink) {
			break
		}
	}
	return nil
}

// nearLanes turn the near cache off and on again, for the rows and the prefix by turns. They rest for long, because a
// change takes long while everything fails, and there are no hits meanwhile.
func nearLanes(length time.Duration) []lane {
	targets := []string{nearKeyspace, nearPrefix}
	turn := func(s *schedule, rnd *rand.Rand) (string, error) {
		target := targets[0]
		slices.Reverse(targets)
		rnd = rand.New(rand.NewPCG(rnd.Uint64(), 0)) // as in changeRing
		// One that is not waited for is taken back halfway.
		off, whole := []string{"near", "off", target}, rnd.IntN(4) > 0
		if whole {
			off = append(off, "--wait")
		}
		err := s.persist(rnd, off...)
		s.pause(between(rnd, 0, 2*second))
		if err == nil && rnd.IntN(2) == 0 {
			err = s.persist(rnd, "near", "set", target, shortLease.String(), "--wait")
			s.pause(between(rnd, second, 3*second))
		}
		if err == nil {
			err = s.persist(rnd, "near", "set", target, nearLease.String(), "--wait")
		}
		if err == nil && whole {
			s.p.near.turns.Add(1)
		}
		return "the near cache is turned off and on: " + target, err
	}
	return []lane{{nearLaneName, min(length/2, 30*time.Second), turn}}
}

// turnsWanted is one for every three minutes.
func turnsWanted(length time.Duration, lanes []lane) int {
	if !slices.ContainsFunc(lanes, func(l lane) bool { return l.name == nearLaneName }) {
		return 0
	}
	return int(length.Minutes() / 3)
}

// persist repeats a command, through any sidecar, until it succeeds or the schedule is over.
func (s *schedule) persist(rnd *rand.Rand, args ...string) error {
	for {
		if err := s.command(s.any(rnd), args); err == nil || !s.pause(askAgain) {
			return err
		}
	}
}
