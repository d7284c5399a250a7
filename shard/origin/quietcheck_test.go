package origin

import (
	"testing"
	"time"
)

func TestAQuietCheckIsDueAfterAChangeOrAWhile(t *testing.T) {
	var q quietCheck
	start, state := time.Unix(1000, 0), quietState{"a", 1}
	if !q.due(quietState{}, start) {
		t.Error("the first check is not due")
	}
	q.pass(state, start)
	for _, c := range []struct {
		state quietState
		after time.Duration
		want  bool
	}{{state, quietFor - 1, false}, {state, quietFor, true}, {quietState{"b", 1}, 0, true}, {quietState{"a", 2}, 0, true}} {
		if q.due(c.state, start.Add(c.after)) != c.want {
			t.Errorf("%+v", c)
		}
	}
}
