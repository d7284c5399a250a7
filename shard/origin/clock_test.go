package origin

import (
	"strings"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/shard"
)

// Guards P3 against clocks that are set: the age of a shard's word is measured on the monotonic clock, so that setting
// the machine's clock back makes no old word count. (Set forward, it looks like a suspension:
// the word expires, see wait.Age.)
func TestTheAgeOfAWordIsMonotonic(t *testing.T) {
	f := newFixture(t, Config{ViewTTL: 300 * time.Millisecond}, usersTable)
	f.run()
	confirmation := f.Confirmation("s1")
	seen := map[time.Time]bool{}
	rig.Await(t, "the shard is asked five times", func() bool {
		if view, asked := confirmation.View(); view != (shard.View{}) {
			if seen[asked] = true; !strings.Contains(asked.String(), " m=") {
				t.Fatalf("asked at %v: a reading of the wall clock alone", asked)
			}
		}
		return len(seen) >= 5
	})
}
