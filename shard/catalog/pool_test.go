package catalog

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"ringside/internal/rig"
)

// Guards P6: however many sidecars have used the catalog, few sessions stay open, and none for long.
func TestFewSessionsStayOpenBetweenCalls(t *testing.T) {
	t.Parallel()
	dsn := rig.Postgres(t).Database(t)
	sessions := func() int {
		n, err := strconv.Atoi(sql(t, dsn, `select count(*)::text from pg_stat_activity
where datname = current_database() and application_name = 'ringside catalog'`))
		rig.Must(t, err)
		return n
	}
	var sidecars []*Catalog
	for range 2 * idleSlots {
		sidecars = append(sidecars, open(t, dsn))
	}
	// use makes calls that overlap, and returns how many sidecars keep a session.
	use := func() (keeping int) {
		for _, c := range sidecars {
			var calls sync.WaitGroup
			for range maxConns {
				calls.Go(func() {
					if _, _, err := c.Load(t.Context()); err != nil {
						t.Error(err)
					}
				})
			}
			calls.Wait()
		}
		for _, c := range sidecars {
			if !c.idle.crowded() {
				keeping++
			}
		}
		return keeping
	}
	rig.Eventually(t, func() error {
		if keeping, n := use(), sessions(); keeping == 0 || n > idleSlots {
			return fmt.Errorf("%d sessions are open right after the calls, and %d sidecars keep one", n, keeping)
		}
		return nil
	})
	rig.Await(t, "the idle sessions end", func() bool { return sessions() == 0 })
}

// A start asks a busy catalog again, and gives up on one that has failed.
func TestACallThatOutlastsItsTimeIsBusyWhateverItsLastErrorIs(t *testing.T) {
	t.Parallel()
	c := open(t, rig.Postgres(t).Database(t))
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	err := c.call(ctx, "install", true, func(ctx context.Context) error {
		<-ctx.Done()
		return errors.New("conn closed")
	})
	if !IsBusy(err) {
		t.Errorf("not busy: %v", err)
	}
}
