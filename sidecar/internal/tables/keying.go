package tables

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"ringside/internal/enrolment"
)

// Each change of a table's tokens locks the table briefly, and a new column loses its results. So it takes evidence.
const (
	// halfLife is the time after which traffic counts half.
	halfLife = 2 * time.Minute
	// A count matters from leastCount on, and if it is at least one part in smallShare of the table's reads.
	leastCount = 100
	smallShare = 50
	// leastValues keeps out columns such as a status. A result lives with its value, so a few servers would get all
	// hits.
	leastValues = 8
	// warmUp is how long the tokens stay after a change. Readers need a transition to find the new triggers, whose
	// traffic is forgotten.
	warmUp     = 14 * time.Second
	transition = 9 * time.Second
	// leastWideHits must be expected before a table's own token is switched on again.
	leastWideHits = 10
	// unusedAfter is how long a table's tokens must have stayed before a column goes for lack of reads.
	unusedAfter = 5 * time.Minute
	// firstRetry is how long a table's own token stays off once a trial of it has failed. It doubles up to
	// longestPause.
	firstRetry = time.Minute
)

// distinctValues has the estimated number of distinct values in each column of a table.
type distinctValues map[string]float64

// demand is the recent traffic of one table, by which its tokens are chosen. The zero value has seen none.
type demand struct {
	keyed  enrolment.Keying
	trials int // how often the table's own token was switched off beside reads that need it

	// These count since keyed has changed.
	age                    time.Duration
	reads                  map[enrolment.Columns]float64 // see tabletoken.Reads
	commits, writtenRounds float64
	hits, wideHits, misses float64
}

// add takes a round, at whose end the table had the tokens keyed.
func (d *demand) add(keyed enrolment.Keying, t traffic, took time.Duration) {
	if _, wide := d.countReads(); keyed.Only && !d.keyed.Only && wide >= leastWideHits {
		d.trials++
	}
	if d.reads == nil || keyed != d.keyed {
		*d = demand{keyed: keyed, trials: d.trials, reads: map[enrolment.Columns]float64{}}
	}
	left := math.Exp2(-float64(took) / float64(halfLife))
	if keyed.Columns != "" && d.age < transition {
		left = 0
	}
	d.age += took
	d.commits = left*d.commits + float64(t.commits())
	d.writtenRounds = left*d.writtenRounds + float64(min(t.commits(), 1))
	d.hits = left*d.hits + float64(t.Hits)
	d.wideHits = left*d.wideHits + float64(t.WideHits)
	d.misses = left*d.misses + float64(t.Misses)
	for confining := range d.reads {
		d.reads[confining] *= left
	}
	for confining, reads := range t.reads {
		d.reads[confining] += float64(reads)
	}
}

// choose returns the tokens that the table should have, with so many cache servers. statistics may return nil.
func (d *demand) choose(servers int, statistics func() distinctValues) enrolment.Keying {
	isKeyed := d.keyed.Columns != ""
	if isKeyed && d.age < warmUp {
		return d.keyed
	}
	all, wide := d.countReads()
	written := d.writtenRounds > 1.5 // in two rounds, within a halfLife
	wanted := d.keyed
	mayHaveUnused := isKeyed && d.age >= unusedAfter
	if written && (matters(d.misses, all) || mayHaveUnused) {
		wanted.Columns = d.chooseColumns(statistics(), all)
	}
	switch {
	case wanted.Columns != d.keyed.Columns:
		wanted.Only = false
	case d.keyed.Only:
		wanted.Only = !d.wantsOwnToken(servers, all, wide)
	case isKeyed && written:
		hitsByValue := d.hits-d.wideHits >= leastCount // so the triggers are there
		wanted.Only = hitsByValue && d.commits >= leastCount && !d.pays(d.wideHits, servers, all)
	}
	return wanted
}

func matters(count, reads float64) bool { return count >= max(leastCount, reads/smallShare) }

// countReads returns all reads, and those that no keyed column confines.
func (d *demand) countReads() (all, wide float64) {
	for confining, reads := range d.reads {
		all += reads
		if !slices.ContainsFunc(confining.Names(), d.keyed.Columns.Has) {
			wide += reads
		}
	}
	return all, wide
}

// pays reports whether so many hits are worth the table's own token, which each commit ends on every cache server.
func (d *demand) pays(hits float64, servers int, reads float64) bool {
	return hits >= float64(servers)*d.commits || matters(hits, reads)
}

// wantsOwnToken guesses that each commit would cost the wide reads one hit. Only a trial can tell.
func (d *demand) wantsOwnToken(servers int, all, wide float64) bool {
	if d.trials > 0 && d.age < min(firstRetry<<min(d.trials-1, 8), longestPause) {
		return false
	}
	hits := wide - d.commits
	return hits >= leastWideHits && d.pays(hits, servers, all)
}

// chooseColumns gives each read to the most selective of its columns, and takes those with the most reads. A column
// that is keyed counts double, so that two with similar counts do not take turns.
func (d *demand) chooseColumns(distinct distinctValues, all float64) enrolment.Columns {
	if len(distinct) == 0 {
		return d.keyed.Columns
	}
	mostValuesFirst := func(a, b string) int { return cmp.Or(cmp.Compare(distinct[b], distinct[a]), cmp.Compare(a, b)) }
	reads := map[string]float64{}
	for confining, count := range d.reads {
		if confining != "" {
			reads[slices.MinFunc(confining.Names(), mostValuesFirst)] += count
		}
	}
	scores := map[string]float64{}
	for column, values := range distinct {
		unused := d.age >= unusedAfter && all >= leastCount && reads[column] < 1
		switch {
		case d.keyed.Columns.Has(column) && !unused && 2*values >= leastValues:
			scores[column] = 2 * reads[column]
		case matters(reads[column], all) && values >= leastValues:
			scores[column] = reads[column]
		}
	}
	chosen := slices.SortedFunc(maps.Keys(scores), func(a, b string) int {
		return cmp.Or(cmp.Compare(scores[b], scores[a]), mostValuesFirst(a, b))
	})
	chosen = chosen[:min(len(chosen), enrolment.MaxColumns)]
	slices.Sort(chosen)
	if enrolment.ColumnsOf(chosen...) == d.keyed.Sorted().Columns {
		return d.keyed.Columns
	}
	slices.SortFunc(chosen, mostValuesFirst)
	return enrolment.ColumnsOf(chosen...)
}
