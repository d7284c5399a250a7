package keys

import (
	"strconv"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// corruptPayloads gives each DUMP payload a version that no server knows, as one of a newer server has. The script that
// stores keys gets each as "dump", its expiry, and the payload.
func corruptPayloads(command []string) {
	const footer = 10 // two bytes of version, eight of checksum
	for i := 2; isScript(command) && i < len(command); i++ {
		if payload := []byte(command[i]); command[i-2] == "dump" && len(payload) > footer {
			payload[len(payload)-footer] = 0xff
			command[i] = string(payload)
		}
	}
}

// H1: where RESTORE does not work, every key is carried by value and arrives unchanged.
func TestEveryTypeArrivesWithoutRestore(t *testing.T) {
	t.Parallel()
	for name, refuse := range map[string]func(s *server){
		"foreign payloads": func(s *server) { s.filters.add(corruptPayloads) },
		"denied by ACL": func(s *server) {
			rig.Must(s.t, s.direct.ACLSetUser(s.t.Context(), "default", "-restore").Err())
		},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "foreign payloads" {
				rig.Soak(t)
			}
			t.Parallel()
			c := newCluster(t, layout{servers: 2})
			for _, s := range c.servers {
				refuse(s)
			}
			c.startSidecars()
			// One tag puts all keys on one server, so that each of them moves both times.
			writeEveryType(t, c.asked.Client, "{all}:", rig.Size(1000, largeElements))
			want, home := readValues(t, c.asked.Client), c.owner("all")

			c.asked.Run("cache", "weight", home.name, "0", "--wait").Succeeds()
			wantSameKeys(t, "the drained server", home.plainKeys(), nil)
			wantSameValues(t, readValues(t, c.asked.Client), want)

			c.asked.Run("cache", "weight", home.name, "1", "--wait").Succeeds()
			if n := len(home.plainKeys()); n != len(want) {
				t.Errorf("%d keys are back on %s, want %d", n, home.name, len(want))
			}
			wantSameValues(t, readValues(t, c.asked.Client), want)
			c.wantTidy()
			for _, s := range c.servers {
				wantOnlyRefusedRestores(t, s)
				wantSameKeys(t, "staged keys on "+s.name, s.keys("rs:stage:*"), nil)
			}
		})
	}
}

// wantOnlyRefusedRestores shows that the test has really closed that way.
func wantOnlyRefusedRestores(t *testing.T, s *server) {
	t.Helper()
	stats := map[string]int{}
	for field := range strings.SplitSeq(s.info("cmdstat_restore"), ",") {
		name, count, _ := strings.Cut(field, "=")
		stats[name], _ = strconv.Atoi(count) // the one fraction among them is not needed
	}
	if stats["calls"] != stats["failed_calls"] || stats["failed_calls"]+stats["rejected_calls"] == 0 {
		t.Errorf("RESTORE on %s: %v, want some calls and all refused", s.name, stats)
	}
}
