package adminclient

import (
	"strings"
	"testing"

	"ringside/sidecar/admin"
)

func TestTheProgressOfAMoveSaysEqualThingsOnce(t *testing.T) {
	part := func(state, to, why string) admin.MovePart {
		return admin.MovePart{Move: 1, State: state, Step: "release", From: "s1", To: to, Why: why}
	}
	toS2, toS3, waits := part("running", "s2", ""), part("running", "s3", ""), part("waiting", "s2", "no room")
	for want, parts := range map[string][]admin.MovePart{
		"2 parts from s1 to s2: switched over":                                      {toS2, toS2},
		"2 parts from s1 to s2: switched over; 1 part from s1 to s3: switched over": {toS2, toS3, toS2},
		"1 part from s1 to s2: switched over; 1 part from s1 to s2: switched over (slow)": {
			toS2, part("running", "s2", "slow"),
		},
		"1 part from s1 to s2: switched over; waiting: no room": {waits, toS2, waits},
	} {
		if _, got, _ := strings.Cut(summarize(parts, 1).text, "; "); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}
