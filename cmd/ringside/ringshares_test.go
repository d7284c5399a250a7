package main

import (
	"strings"
	"testing"

	"ringside/cmd/ringside/internal/adminclient"
	"ringside/internal/display"
	"ringside/internal/rig"
	"ringside/sidecar/admin"
)

func TestTheTableOfCachesShowsBothSharesWhereTheyDiffer(t *testing.T) {
	ring := rig.Decode[adminclient.Ring](t, `{
		"caches":[{"name":"c1","addr":"a:1","weight":1,"state":"down","vnodes":0,"share":0}],
		"plain_shares":[{"name":"c1","vnodes":16384,"share":0.25}]}`)
	var out strings.Builder
	rig.Must(t, display.WriteTables(&out, cacheTable(ring, admin.Status{})))
	const want = "CACHE ADDRESS STATE WEIGHT VNODES ROW SHARE PLAIN SHARE c1 a:1 down 1 0 0.00% 25.00%"
	if got := strings.Join(strings.Fields(out.String()), " "); got != want {
		t.Errorf("%q, want %q", got, want)
	}
}
