package resultcache

import (
	"testing"
	"time"
)

func TestTheBudgetBoundsWhatIsStored(t *testing.T) {
	const size, seconds = 1000, 100
	for _, c := range []struct {
		name        string
		rate        int
		used, limit int64
		want        int // results in all
	}{
		{"the rate and its burst", 10 * size, 0, 0, 10*(seconds+8) - 1},
		{"a part of the headroom each second", 1 << 30, 670 * size, 1000 * size, 10 * seconds},
		{"no headroom", 1 << 30, 750 * size, 1000 * size, 0},
	} {
		b, stored := Budget{Rate: c.rate}, 0
		for ms := range seconds * 1000 {
			if _, refusal := b.Take(time.UnixMilli(int64(ms)), size, Server{Used: c.used, Limit: c.limit}); refusal == "" {
				stored++
			}
		}
		if stored != c.want {
			t.Errorf("%s: %d results are stored, want %d", c.name, stored, c.want)
		}
	}
}
