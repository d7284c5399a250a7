package results

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/wire"
)

// shapingStatement asks a session for its shaping settings, as JSON.
var shapingStatement = wire.Own(pgcatalog.ShapingSettingsSQL)

// shapingSettings maps the name of each setting that may shape an answer to its value in a session. Two sessions may
// have loaded different modules, so only the names that both have can be compared.
type shapingSettings map[string]string

// parseShapingSettings decodes the value of shapingStatement, or of pgcatalog.ConfiguredSettingsSQL.
func parseShapingSettings(answer []byte) (shapingSettings, error) {
	var settings shapingSettings
	if err := json.Unmarshal(answer, &settings); err != nil {
		return nil, fmt.Errorf("reading a session's settings: %w", err)
	}
	return settings, nil
}

// firstDifference names the first setting that both s and other have, with different values. It returns "" if there is
// none.
func (s shapingSettings) firstDifference(other shapingSettings) string {
	for _, name := range slices.Sorted(maps.Keys(s)) {
		if value, known := other[name]; known && value != s[name] {
			return name
		}
	}
	return ""
}
