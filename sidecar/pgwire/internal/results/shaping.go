package results

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/wire"
)

var shapingStatement = wire.Own(pgcatalog.ShapingSettingsSQL)

// shapingSettings are a session's values of the settings that may shape an answer, by name. Two sessions may have
// loaded different modules, so only the names that both have can be compared.
type shapingSettings map[string]string

// parseShapingSettings takes the value of shapingStatement, or of pgcatalog.ConfiguredSettingsSQL.
func parseShapingSettings(answer []byte) (shapingSettings, error) {
	var settings shapingSettings
	if err := json.Unmarshal(answer, &settings); err != nil {
		return nil, fmt.Errorf("reading a session's settings: %w", err)
	}
	return settings, nil
}

// firstDifference names a setting that both have, with different values. It returns "" if there is none.
func (s shapingSettings) firstDifference(other shapingSettings) string {
	for _, name := range slices.Sorted(maps.Keys(s)) {
		if value, known := other[name]; known && value != s[name] {
			return name
		}
	}
	return ""
}
