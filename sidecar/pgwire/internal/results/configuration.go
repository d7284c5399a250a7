package results

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"time"

	"ringside/internal/schema"
)

// configuration holds the shaping settings as one shard's server configuration gives them. A result's key needs those
// that a profile's digest lacks: the settings of extensions, and those of the shards other than the home shard.
type configuration struct {
	// settings maps the name of each setting that may change a query's answer to its configured value. It has an
	// extension's setting only if that differs from its default.
	settings shapingSettings

	// stamps are the change markers that the sidecar had last polled from the shard before settings was read. Comparing
	// them with later ones reveals a restart or a reload of the configuration.
	stamps schema.Stamps
	// definitions is a text that changes with the shard's database-wide definitions and rights, as when an extension is
	// installed (pgcatalog.ResultFacts.Version). It was taken just before settings was read.
	definitions string
}

// refreshed returns the shard's current server configuration. It returns c itself, without asking the shard, unless the
// server may have reread its configuration files, or source, the latest copy of the shard's system catalogs, has other
// definitions than c was read under.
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

// precedes reports whether polled, the outcome of the sidecar's periodic queries of the shard, shows that the server
// has restarted or reloaded its configuration since c was read.
func (c configuration) precedes(polled schema.Polled) bool {
	return c.stamps.Started != polled.Started || c.stamps.Configured != polled.Configured
}

// version returns the text that c contributes to a result's key: the settings of extensions, and the built-in settings
// that differ from home, the home shard's configuration. The text is empty for shards that are configured alike and
// leave their extensions' defaults alone, so that their results have the keys that earlier releases give them.
func (c configuration) version(home configuration) string {
	own := maps.Clone(c.settings)
	maps.DeleteFunc(own, func(name, value string) bool {
		builtIn := !strings.Contains(name, ".")
		return builtIn && value == home.settings[name]
	})
	if len(own) == 0 {
		return ""
	}
	return fmt.Sprintf(" %q", own) // fmt prints a map in the order of its keys.
}
