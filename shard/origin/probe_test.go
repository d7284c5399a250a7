package origin

import (
	"sync/atomic"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/shard"
)

// A probe is asked with the poll, as often as it wants to be, and the view is heard also while the server refuses it.
func TestAProbeThatFailsDoesNotFailThePoll(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{ViewTTL: time.Hour})
	var last atomic.Value
	last.Store("")
	f.SetProbe("s1", 50*time.Millisecond, func() *shard.Probe {
		answer := func(value string, err error) { last.Store(value + code(err)) }
		return &shard.Probe{SQL: `(select said || $1::text from public.later)`, Args: []string{"!"}, Answer: answer}
	})
	f.run()
	rig.Await(t, "the probe fails and the view is heard", func() bool {
		v, _ := f.Confirmation("s1").View()
		return last.Load() == codeUndefinedTable && v.Same(at)
	})
	if err := f.Down("s1"); err != nil {
		t.Error(err)
	}
	f.exec(`create table public.later as select 'yes' as said`)
	rig.Await(t, "the probe is answered", func() bool { return last.Load() == "yes!" })
}
