package handover

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/sidecar/topology"
)

const (
	namedKeys   = 5  // of a tally
	namedLength = 64 // of each name, in bytes
	// surveyedKeys bounds how many names of a server are looked at before a sidecar starts.
	surveyedKeys = 500_000
)

// tally counts keys, and names the first few.
type tally struct {
	count int64
	names []string
}

func (t *tally) add(key string) { t.addIn(0, key) }

func (t *tally) addIn(db int, key string) {
	if t.count++; len(t.names) < namedKeys {
		t.names = append(t.names, quotedIn(db, key))
	}
}

func (t *tally) strays() topology.Strays {
	names := strings.Join(slices.Sorted(slices.Values(t.names)), ", ")
	if t.count > int64(len(t.names)) {
		names += ", ..."
	}
	return topology.Strays{Count: t.count, Names: names}
}

// quoted is a key as it may stand in a message.
func quoted(key string) string {
	if len(key) > namedLength {
		return fmt.Sprintf("%q...", key[:namedLength])
	}
	return fmt.Sprintf("%q", key)
}

// quotedIn is quoted for a key of any database.
func quotedIn(db int, key string) string {
	if db == 0 {
		return quoted(key)
	}
	return fmt.Sprintf("%s in database %d", quoted(key), db)
}

// isPlain reports whether clients can use a key of that name.
func isPlain(key string) bool { return !strings.HasPrefix(key, cache.Prefix) }

func countMisplaced(ctx context.Context, c redis.Cmdable, t *topology.Topology, server string) (topology.Strays, error) {
	var found tally
	seen, placer := 0, newPlacer(t)
	err := cache.EachPage(ctx, c, "", func(names []string) (bool, error) {
		for _, name := range names {
			if isPlain(name) && placer.owner(name) != server {
				found.add(name)
			}
		}
		seen += len(names)
		return seen < surveyedKeys, nil
	})
	return found.strays(), err
}
