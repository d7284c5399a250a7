package tables

import (
	"testing"
	"time"

	"ringside/internal/enrolment"
	"ringside/internal/tabletoken"
)

var testStatistics = distinctValues{"id": 1e6, "tenant": 200, "status": 3, "a": 50, "b": 40, "c": 30}

// firstChange repeats a round of 2 s on four servers, and returns the first other choice within an hour.
func firstChange(d *demand, keyed enrolment.Keying, each traffic) (enrolment.Keying, time.Duration) {
	for after := busyRound; after <= time.Hour; after += busyRound {
		d.add(keyed, each, busyRound)
		if wanted := d.choose(4, func() distinctValues { return testStatistics }); wanted != keyed {
			return wanted, after
		}
	}
	return keyed, 0
}

func TestWhichTokensATableGets(t *testing.T) {
	type (
		keying = enrolment.Keying
		counts = tabletoken.Counts
		reads  = tabletoken.Reads
	)
	unkeyed, tenant, onlyTenant := keying{}, keying{Columns: "tenant"}, keying{Columns: "tenant", Only: true}
	missing, hitting := counts{Commits: 50, Misses: 900}, counts{Commits: 50, Hits: 950, Misses: 50}
	const soon, never = 2 * busyRound, 0
	for name, c := range map[string]struct {
		keyed keying
		round traffic
		want  keying
		after time.Duration
	}{
		"it is written":      {unkeyed, traffic{missing, reads{"tenant": 1000}}, tenant, soon},
		"by other programs":  {unkeyed, traffic{counts{Logged: 1, Misses: 900}, reads{"tenant": 1000}}, tenant, soon},
		"it is quiet":        {unkeyed, traffic{counts{Misses: 900}, reads{"tenant": 1000}}, unkeyed, never},
		"it hits anyway":     {unkeyed, traffic{counts{Commits: 1, Misses: 5}, reads{"tenant": 1000}}, unkeyed, never},
		"few values":         {unkeyed, traffic{missing, reads{"status": 1000}}, unkeyed, never},
		"the most selective": {unkeyed, traffic{missing, reads{"status,tenant,a": 1000}}, tenant, soon},
		"a rare column":      {unkeyed, traffic{missing, reads{"tenant": 10_000, "id": 100}}, tenant, soon},
		"the four most read": {
			unkeyed, traffic{missing, reads{"c": 500, "b": 400, "a": 100, "tenant": 300, "id": 200}},
			keying{Columns: "id,tenant,b,c"}, soon,
		},
		"a dropped column": {keying{Columns: "gone,tenant"}, traffic{missing, reads{"tenant": 1000}}, tenant, warmUp},
		"an unused column": {
			keying{Columns: "id,tenant", Only: true}, traffic{hitting, reads{"tenant": 1000}}, tenant, unusedAfter,
		},
		"all reads are narrowed": {tenant, traffic{hitting, reads{"tenant": 1000}}, onlyTenant, warmUp},
		"the trigger is missing": {tenant, traffic{missing, reads{"tenant": 1000}}, tenant, never},
		"other reads hit": {
			tenant, traffic{counts{Commits: 50, Hits: 900, WideHits: 80}, reads{"tenant": 850, "": 150}}, tenant, never,
		},
		"other reads could hit": {onlyTenant, traffic{hitting, reads{"tenant": 700, "status": 300}}, tenant, warmUp},
		"they could not":        {onlyTenant, traffic{hitting, reads{"tenant": 960, "": 40}}, onlyTenant, never},
		"the writes have ended": {onlyTenant, traffic{counts{Misses: 5}, reads{"": 5}}, tenant, warmUp},
	} {
		if got, after := firstChange(&demand{}, c.keyed, c.round); got != c.want || after != c.after {
			t.Errorf("%s: got %+v after %v, want %+v after %v", name, got, after, c.want, c.after)
		}
	}
}

func TestFailedTrialsOfTheOwnTokenBecomeRarer(t *testing.T) {
	neverRepeated := traffic{tabletoken.Counts{Commits: 50, Hits: 500, Misses: 500}, tabletoken.Reads{"tenant": 500, "": 500}}
	d, keyed := &demand{}, enrolment.Keying{Columns: "tenant"}
	for _, want := range []time.Duration{firstRetry, 2 * firstRetry, 4 * firstRetry} {
		var off time.Duration
		keyed, _ = firstChange(d, keyed, neverRepeated)
		keyed, off = firstChange(d, keyed, neverRepeated)
		if off != want || keyed.Only {
			t.Errorf("%+v after %v, want it on after %v", keyed, off, want)
		}
	}
}
