package rows

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"ringside/cache"
	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
)

// Guards P4 too: a refusal tells the client that nothing has run, so it must not replace the error of a commit.
func TestOnlyALateAttemptKeepsTheRefusalBeforeIt(t *testing.T) {
	late, refusal := context.DeadlineExceeded, shard.ErrNotOwner
	expired, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	if got := keepRefusal(t.Context(), refusal, late); got != late {
		t.Errorf("a step that timed out while the request had time left gives %v", got)
	}
	for name, c := range map[string]struct {
		before, err error
		keeps       bool
	}{
		"late after a refusal":  {refusal, fmt.Errorf("begin: %w", late), true},
		"late after a freeze":   {&shard.StaleViewError{Shard: "s1"}, late, true},
		"late at once":          {nil, late, false},
		"success":               {refusal, nil, false},
		"shed":                  {refusal, shard.ErrOverloaded, false},
		"perhaps committed":     {refusal, fmt.Errorf("%w: %w", shard.ErrOutcomeUnknown, late), false},
		"committed, not clean":  {refusal, &cache.CleanError{Err: late}, false},
		"a silent cache server": {refusal, &cache.ServerError{Server: "c1", Err: late}, false},
		"a silent shard":        {refusal, &shard.DownError{Shard: "s1", Err: late}, false},
	} {
		want := c.err
		if c.keeps {
			want = c.before
		}
		if got := keepRefusal(expired, c.before, c.err); got != want {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}

func TestARequestThatWaitsForItsRowInVainIsNotCalledOverloaded(t *testing.T) {
	t.Parallel()
	c := newRowCluster(t, 1)
	s := c.newSide(true)
	s.cfg.PhaseTimeout = time.Minute // so a request's own deadline ends its wait
	c.Fill(10)
	c.Settle()
	k := c.Key(7)
	rig.Must(t, s.read(t.Context(), []keyspace.Key{k})[0].Err)
	rig.Await(t, "the row is cached", func() bool { return c.isCached(k) })
	loc, err := s.locate(&k, "")
	rig.Must(t, err)
	const disown = "delete from ringside.owner where vnode = $1"
	_, err = rig.Connect(t, c.Shards[c.Now.ShardIndex(loc.shard)].DSN).Exec(t.Context(), disown, int32(k.ShardVnode))
	rig.Must(t, err)

	const limit = 3 * time.Second
	written := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		defer cancel()
		_, err := s.Write(ctx, keyspace.Op{Kind: keyspace.Increment, Key: k, Column: "version", Delta: 1})
		written <- err
	}()
	rig.Await(t, "the write has been sent to the shard", func() bool { return !c.isCached(k) })
	var turns [2]*origin.Pass // all that a row has, so that the deadline finds the write in an attempt
	for i := range turns {
		turns[i], err = s.Fleet.AdmitRow(t.Context(), loc.shard, &k)
		rig.Must(t, err)
	}
	if err := <-written; !errors.Is(err, shard.ErrNotOwner) {
		t.Errorf("the write has failed with %v", err)
	}
	for _, turn := range turns {
		turn.Leave()
	}

	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	if err := s.read(ctx, []keyspace.Key{k})[0].Err; !errors.Is(err, shard.ErrNotOwner) {
		t.Errorf("the read has failed with %v", err)
	}
}
