package doctor

import (
	"fmt"
	"strings"
	"testing"

	"ringside/cache"
)

// Guards that doctor advises a cache that evicts neither another policy nor AOF, unless rows would displace its keys.
func TestAFullCacheIsAdvisedAsOne(t *testing.T) {
	for _, rows := range []bool{false, true} {
		f := wellFacts(t)
		if !rows {
			f.cfg.Keyspaces = nil
		}
		c := &f.caches[0]
		c.facts = cache.Facts{RunID: c.Name, Evicts: "allkeys-lru"}
		c.keys.all = 5
		var all findings
		f.judgeRetention(&all, c)
		text := fmt.Sprint(all)
		if strings.Contains(text, "volatile-lru") != rows || strings.Contains(text, "appendonly") != rows {
			t.Errorf("with rows %v: %s", rows, text)
		}
	}
}
