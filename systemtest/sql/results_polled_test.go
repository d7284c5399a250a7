package sql

import (
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/internal/schema"
	"ringside/internal/wait"
)

// Writes of rows make no sidecar read the catalogs. One that does not poll keeps its hits through a rest without asking
// for them, and yet learns of direct DDL.
func TestResultsRestOnThePollsAlone(t *testing.T) {
	t.Parallel()
	c, readings := startCountingReadings(t, 1)
	for range wait.Pollers {
		c.Add().MustStart()
	}
	c.AwaitMembers()
	r, direct := newResultReader(t, c.Sidecars[wait.Pollers], "app"), connect(t, c.direct(0, "app"))
	const setUpReading = "%exists (select from ringside.owner_changed)::text%"
	all := func() (n int) {
		for _, like := range []string{stampReading, setUpReading, descriptionReading, profileReading} {
			n += readings(like)
		}
		return n
	}

	// The rest is so long that only the polls can have kept the snapshot and the profile valid.
	const rest = schema.CheckEvery*3/2 + time.Second
	before, since := -1, time.Now()
	rig.Await(t, "a rest without a reading", func() bool {
		direct.exec("insert into t0 values (1)")
		if all() != before {
			r.hit("0", labelCount)
			before, since = all(), time.Now()
		}
		return time.Since(since) >= rest
	})
	hits := resultHits(r.sidecar)
	r.want("0", labelCount)
	if more := resultHits(r.sidecar) - hits; more != 1 || all() != before {
		t.Errorf("the first read after a rest has had %v hits and %d readings", more, all()-before)
	}

	direct.exec("revoke select on labels from app")
	rig.Await(t, "the effect of REVOKE", func() bool { _, err := r.try(labelCount); return sqlState(err) == "42501" })
}
