package admin

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"ringside/internal/each"
	"ringside/internal/keyplace"
	"ringside/ring"
	"ringside/sidecar/internal/shares"
	"ringside/sidecar/topology"
)

func sharesOf(t *topology.Topology) shares.Shares {
	return shares.Of(t, keyplace.Vnodes(t), len(t.Shards))
}

// failingKeys says which plain keys give errors because their cache servers cannot be used, as in "33% of the keys give
// errors". It returns "" if none do. self is the sidecar whose clients are meant.
func failingKeys(t *topology.Topology, handovers []HandoverProgress, problems []Problem, self string) string {
	vnodes, databases := servingNow(t, handovers)
	failing := 0
	var numbers []int
	for i, c := range t.Caches {
		if isUnusable(problems, c.Name, self) {
			failing += vnodes[i]
			numbers = append(numbers, databases[c.Name]...)
		}
	}
	var parts []string
	if failing > 0 {
		keys := "keys"
		if len(t.Shards) > 0 {
			keys = "plain keys" // rows are read from their shards
		}
		part := fmt.Sprintf("%.0f%% of the %s", max(1, 100*ring.Share(failing)), keys)
		if len(databases) > 0 {
			part += " of database 0"
		}
		parts = append(parts, part)
	}
	if len(numbers) > 0 {
		slices.Sort(numbers)
		parts = append(parts, "all keys of database "+strings.Join(each.Map(numbers, strconv.Itoa), ", "))
	}
	if len(parts) == 0 {
		return ""
	}
	return strings.Join(parts, " and ") + " give errors"
}

// isUnusable reports whether a problem keeps sidecar self from reading a cache server.
func isUnusable(problems []Problem, server, self string) bool {
	return slices.ContainsFunc(problems, func(p Problem) bool {
		seenHere := len(p.SeenBy) == 0 || slices.Contains(p.SeenBy, self)
		return (p.Kind == CacheDown || p.Kind == CacheRefused) && p.Subject == server && seenHere
	})
}

// servingNow returns how many vnodes of database 0 each cache server serves at this moment, by its index, and which
// other databases, by its name. The source of a hand-over serves until the switch.
func servingNow(t *topology.Topology, progress []HandoverProgress) (vnodes []int, databases map[string][]int) {
	sources := each.Map(t.Handovers, func(h topology.Handover) int {
		switched := slices.ContainsFunc(progress, func(p HandoverProgress) bool {
			return p.From == h.From && p.Since == h.Since && p.Step == topology.Handed.String()
		})
		if switched {
			return -1
		}
		return t.CacheIndex(h.From)
	})
	vnodes = sharesOf(t).Plain
	for v := range ring.Vnodes {
		h, owner := t.HandoverOf(uint16(v)), t.PlainOf(uint16(v))
		if h >= 0 && sources[h] >= 0 && owner != ring.None {
			vnodes[owner]--
			vnodes[sources[h]]++
		}
	}
	databases = map[string][]int{}
	for n := 1; n < topology.Databases; n++ {
		server := int(t.DatabaseOf(n))
		if h := t.DatabaseHandover(n); h >= 0 && sources[h] >= 0 {
			server = sources[h]
		}
		if server != int(ring.None) {
			name := t.Caches[server].Name
			databases[name] = append(databases[name], n)
		}
	}
	return vnodes, databases
}
