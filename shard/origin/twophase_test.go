package origin

import (
	"strings"
	"testing"
)

// Guards P9: a prepared transaction of another program is never taken for a branch.
func TestBranchNames(t *testing.T) {
	const id = "0b9c1f0e-55aa-4c1d-9f00-0123456789ab"
	for _, n := range []BranchName{
		{Cluster: "0123456789abcdef", ID: id, Decider: strings.Repeat("s", 63), Number: 65535},
		{ID: id, Decider: "eu-1.a_b", Number: 1},
	} {
		const longest = 199 // that PostgreSQL takes
		if got, ok := parseBranchName(n.String()); !ok || got != n || len(n.String()) > longest {
			t.Errorf("%s is read as %+v", n, got)
		}
	}
	for _, gid := range []string{
		"", "theirs", "ringside:", "ringside:ab:7:s1:1", "ringside:ab:" + id + ":s1", "ringside:ab:" + id + ":s1:0",
		"ringside:ab:" + id + ":s1:01", "ringside:ab:" + id + ":s'1:1", "ringside:ab:" + id + ":s1:1\n",
		"x-ringside:ab:" + id + ":s1:1",
	} {
		if got, ok := parseBranchName(gid); ok {
			t.Errorf("%q is read as %+v", gid, got)
		}
	}
}
