package results

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"time"

	"ringside/internal/schema"
)

// configuration has the settings that shape answers, as a shard's configuration gives them. A result's key needs those
// that a profile's digest lacks: the extensions' settings, and all of another shard than the home shard.
type configuration struct {
	settings shapingSettings

	// What was known of the shard before settings were read:
	stamps      schema.Stamps
	definitions string // pgcatalog.ResultFacts.Version, which changes when an extension is installed
}

// refreshed returns c, unless the shard may have read its files since, or has other definitions than source.
func (c configuration) refreshed(
	ctx context.Context, watcher *schema.Watcher, shard string, source *schema.Snapshot,
) (configuration, error) {
	polled := watcher.Polled(shard)
	next := configuration{stamps: polled.Stamps, definitions: source.Results.Version}
	if c.definitions == next.definitions && !c.precedes(polled) && !polled.Due(time.Now()) {
		return c, nil
	}
	answer, err := watcher.ConfiguredSettings(ctx, shard)
	if err != nil {
		return configuration{}, err
	}
	next.settings, err = parseShapingSettings([]byte(answer))
	return next, err
}

// precedes reports whether the polls have told of a restart or a reload since c was read.
func (c configuration) precedes(polled schema.Polled) bool {
	return c.stamps.Started != polled.Started || c.stamps.Configured != polled.Configured
}

// version returns the part of c that belongs into a key. It is empty for shards that are configured alike and leave
// their extensions' defaults alone, so that their results have the keys that released builds give them.
func (c configuration) version(home configuration) string {
	own := maps.Clone(c.settings)
	maps.DeleteFunc(own, func(name, value string) bool {
		builtIn := !strings.Contains(name, ".")
		return builtIn && value == home.settings[name]
	})
	if len(own) == 0 {
		return ""
	}
	return fmt.Sprintf(" %q", own) // in the order of the names
}
