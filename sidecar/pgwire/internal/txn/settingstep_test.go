package txn

import (
	"testing"

	"ringside/internal/sql/plan"
)

// The sidecar may learn late of a user's set_config, so it does not answer a call that such a function could take.
func TestSetConfigIsPredictableOnlyWhileTheBuiltInComesFirst(t *testing.T) {
	call := settingStep{given: []plan.Setting{{Name: "jit", Value: "on"}}}
	set := settingStep{given: []plan.Setting{{Name: "jit", Set: "set jit = on"}}}
	for _, c := range []struct {
		step        settingStep
		path        []string
		predictable bool
	}{
		{call, []string{"public"}, true},
		{call, []string{"pg_catalog", "public"}, true},
		{call, []string{"public", "pg_catalog"}, false},
		{set, []string{"public", "pg_catalog"}, true},
	} {
		before := &settings{}
		before.dialect.SearchPath = c.path
		if got := c.step.isPredictable(before, true); got != c.predictable {
			t.Errorf("%+v under %q: predictable is %v", c.step.given, c.path, got)
		}
	}
}
