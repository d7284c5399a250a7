package txn

import (
	"fmt"
	"testing"
	"time"

	"ringside/sidecar/pgwire/internal/schemas"
)

func TestWhenAnOutcomeIsDue(t *testing.T) {
	known := outcome{asked: time.Now(), stamp: schemas.Stamp{Catalogs: "a", Logins: 1}}
	for name, c := range map[string]struct {
		age   time.Duration
		stamp schemas.Stamp
		due   bool
	}{
		"nothing has changed": {outcomeLife - 1, known.stamp, false},
		"it is old":           {outcomeLife, known.stamp, true},
		"direct DDL":          {0, schemas.Stamp{Catalogs: "b", Logins: 1}, true},
		"a reload":            {0, schemas.Stamp{Catalogs: "a", Logins: 2}, true},
	} {
		if due := known.isDue(known.asked.Add(c.age), c.stamp); due != c.due {
			t.Errorf("%s: due is %v", name, due)
		}
	}
}

// Promise P6. Values that never repeat must not make logins wait for sessions either.
func TestOutcomesAreBoundedAndKeepStartUps(t *testing.T) {
	o, startUp := outcomes{}, outcomeKey{user: "app"}
	o.put(startUp, &outcome{})
	for i := range 3 * maxOutcomes {
		o.put(outcomeKey{statement: fmt.Sprint(i)}, &outcome{})
	}
	if len(o) > maxOutcomes || o[startUp] == nil {
		t.Errorf("after many statements there are %d outcomes, and that of the start-up is %v", len(o), o[startUp])
	}
	for i := range 3 * maxOutcomes {
		o.put(outcomeKey{before: fmt.Sprint(i)}, &outcome{})
	}
	if len(o) > maxOutcomes {
		t.Errorf("after many start-ups there are %d outcomes", len(o))
	}
}
