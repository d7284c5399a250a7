package operator

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"ringside/internal/display"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/databases"
	"ringside/sidecar/topology"
)

// leftBehind warns of all keys that stay on a server that is drained or removed.
func (c *Caches) leftBehind(
	ctx context.Context, survey databases.Survey, t *topology.Topology, want admin.Change,
) string {
	if s, asked := survey[want.Name]; !asked || s.Err != nil {
		return ""
	}
	return joinWarnings([]string{
		c.straysWarning(ctx, t, want),
		unusedWarning(survey, t, want),
		unservedWarning(survey[want.Name], t, want.Name),
	})
}

// straysWarning warns of the plain keys in database 0 of a server that has no part in that database. On other servers
// the hand-over counts the strays.
func (c *Caches) straysWarning(ctx context.Context, t *topology.Topology, want admin.Change) string {
	if t.HandsOverFrom(want.Name) || holdsDatabase0(t, want.Name) {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	server := t.Caches[t.CacheIndex(want.Name)]
	strays, _ := c.Handover.Misplaced(ctx, c.ServerConfig(server), t) // an interrupted count is still a lower bound
	if strays.Count == 0 {
		return ""
	}
	cure := "`ringside cache adopt`"
	if want.Verb == admin.RemoveCache {
		cure = "`" + display.Command("cache", "add", server.Name, server.Addr, "--adopt", "--wait") + "`, then " + cure
	}
	return fmt.Sprintf("%s keeps at least %s in database 0 that it does not own (%s). To take them along: %s",
		server.Name, display.Count(strays.Count, "key"), strays.Names, cure)
}

// unusedWarning warns of the databases that have keys on a server that is drained or removed, and that do not move
// because no client has used them through ringside.
func unusedWarning(survey databases.Survey, t *topology.Topology, want admin.Change) string {
	var found, first string
	for n, keys := range survey[want.Name].Keys {
		if keys == 0 || !unused(t, n) {
			continue
		}
		if first == "" {
			first = strconv.Itoa(n)
		} else {
			found += ", "
		}
		found += fmt.Sprintf("%d in database %d", keys, n)
	}
	if found == "" {
		return ""
	}
	cure := fmt.Sprintf("`ringside database move %s --to SERVER`", first)
	if want.Verb == admin.RemoveCache {
		addr := t.Caches[t.CacheIndex(want.Name)].Addr
		cure = "`" + display.Command("cache", "add", want.Name, addr, "--weight", "0", "--wait") + "`, then " + cure
	}
	if t.Format() == topology.Format1 {
		cure = "`ringside cluster upgrade`, then " + cure
	}
	return fmt.Sprintf("keys of databases that were never used through ringside stay behind on %s (%s). To take them "+
		"along: %s", want.Name, found, cure)
}

// unservedWarning warns of the keys on a server that ringside cannot move: those of a database that is whole on
// another server, and those of the databases above the last one that clients can select.
func unservedWarning(s databases.Server, t *topology.Topology, name string) string {
	var found []string
	add := func(n int, keys int64, which string) {
		found = append(found, fmt.Sprintf("%s in database %d, which %s", display.Count(keys, "key"), n, which))
	}
	for n, keys := range s.Keys {
		if n > 0 && keys > 0 && !unused(t, n) && !slices.Contains(t.DatabasesOn(name), n) {
			add(n, keys, "is on "+admin.DatabaseIn(t, n).Server)
		}
	}
	for _, n := range slices.Sorted(maps.Keys(s.Beyond)) {
		add(n, s.Beyond[n], "clients cannot select")
	}
	if len(found) == 0 {
		return ""
	}
	return fmt.Sprintf("%s keeps %s. ringside does not move them: copy those that you need, such as with MIGRATE, "+
		"before you stop the server", name, strings.Join(found, ", and "))
}
