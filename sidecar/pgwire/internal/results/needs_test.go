package results

import (
	"testing"

	"ringside/internal/tabletoken"
)

func TestOnlyValuesThatRepeatCountTowardsKeyingAColumn(t *testing.T) {
	var usage tabletoken.Usage
	posts := tabletoken.Of("public.posts")
	n := needs{reads: []countedRead{{usage: usage.Of(posts), restrictedBy: "id"}}}
	n.count(0, false)
	n.count(0, true)
	if got := usage.Reads()[posts]["id"]; got != 1 {
		t.Errorf("%d reads by id are counted, want 1", got)
	}
}
