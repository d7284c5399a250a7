package databases

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

// contestedStore lets rivals win the first commits. Each takes a whole placeTimeout.
type contestedStore struct {
	store
	rivals int
}

func (s *contestedStore) Commit(ctx context.Context, from, next *topology.Topology) error {
	if s.rivals > 0 {
		s.rivals--
		time.Sleep(placeTimeout + time.Millisecond)
		rival, err := topology.FlushKeyspaces(from, "user")
		if err != nil {
			return err
		}
		s.Publish(rival)
	}
	return s.store.Commit(ctx, from, next)
}

func TestPlaceOutlastsRivals(t *testing.T) {
	ok := changer(t)
	caches := []topology.Cache{{Name: "c1", Addr: "127.0.0.1:1", Weight: 1, RunID: "r1", Gen: 1}}
	proposed := ok(ok(topology.Found("id", caches, nil, false)).ProposeDatabase(1, "c1"))
	for rivals, placed := range map[int]bool{2: true, feed.CommitTries: false} {
		synctest.Test(t, func(t *testing.T) {
			s := &contestedStore{rivals: rivals}
			s.Publish(proposed)
			p := &Placer{
				Topology: &s.Holder, Feed: s, Unanimous: func() bool { return true }, Log: slog.New(slog.DiscardHandler),
			}
			if err := p.Place(t.Context(), 1); (err == nil) != placed || (serverOf(s.Current(), 1) == "c1") != placed {
				t.Errorf("among %d rivals: %v", rivals, err)
			}
		})
	}
}
