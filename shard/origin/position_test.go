package origin

import (
	"fmt"
	"strings"
	"testing"
)

// Guards P3.
func TestAReplicaCoversAMarkOfItsOwnHistory(t *testing.T) {
	mark := position{"7000/app", 2, 1000}
	for name, c := range map[string]struct {
		at      position
		earlier int64
		want    string
	}{
		"at the mark":           {position{"7000/app", 2, 1000}, 1000, "<nil>"},
		"past it by now":        {position{"7000/app", 2, 5000}, 900, "<nil>"},
		"a byte behind":         {position{"7000/app", 2, 999}, 900, "lags"},
		"of the former primary": {position{"7000/app", 1, 5000}, 900, "follows timeline 1, and the primary is on 2"},
		"of the next primary":   {position{"7000/app", 3, 5000}, 900, "follows timeline 3"},
		"of another server":     {position{"7001/app", 2, 5000}, 900, "standby of database 7001/app"},
		"of another database":   {position{"7000/test", 2, 5000}, 900, "standby of database 7000/test"},
		"of a copy":             {position{"7000/app", 2, 5000}, 1001, "a copy of the shard"},
		"promoted, or cut off":  {position{"7000/app", notStreaming, 5000}, 900, "no standby that streams"},
		"without the privilege": {position{"7000/app", concealed, 5000}, 900, "grant pg_read_all_stats"},
	} {
		if got := fmt.Sprint(c.at.covers(mark, c.earlier)); !strings.Contains(got, c.want) {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}
