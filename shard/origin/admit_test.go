package origin

import (
	"context"
	"errors"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/keyspace"
)

// Guards P6: a request whose session takes long to open is shed in time.
func TestASessionThatIsLongInComingIsNotWaitedFor(t *testing.T) {
	t.Parallel()
	dsn := newFixture(t, Config{}, usersTable).dsn
	f := New(patient(Config{QueueWait: 100 * time.Millisecond}), nil, nil)
	defer f.Close()
	open := make(chan struct{})
	defer close(open) // before Close
	f.GuardDoors(func(context.Context, string, int) (func(), bool) {
		<-open
		return nil, false
	})
	if err := f.Apply([]ShardConfig{{Name: "s1", DSN: dsn, MaxConnections: 4}}); err != nil {
		t.Fatal(err)
	}
	ks := users(t)
	k := key(t, ks, "user:1")
	for what, ask := range map[string]func() error{
		"a write": func() error { _, err := f.Write(t.Context(), "s1", at, upsert(t, k, `{"name":"v"}`), nil); return err },
		"a load":  func() error { _, _, err := f.Load(t.Context(), "s1", ks, []keyspace.Key{k}); return err },
	} {
		begun := time.Now()
		if err := ask(); !errors.Is(err, shard.ErrOverloaded) || time.Since(begun) > plenty/4 {
			t.Errorf("%s: %v after %v", what, err, time.Since(begun))
		}
	}
}

// Guards P4: a write that was admitted and went on late, because its sidecar stood still, is carried out or refused by
// what the shard says.
func TestAnAdmittedWriteMayBeLate(t *testing.T) {
	t.Parallel()
	const wait = 500 * time.Millisecond // the machine may be slow
	f := newFixture(t, Config{QueueWait: wait}, usersTable)
	k := key(t, users(t), "user:1")
	write := func(view shard.View, late time.Duration) error {
		pass, err := f.Admit(t.Context(), "s1")
		if err != nil {
			return err
		}
		time.Sleep(late)
		_, err = pass.Write(t.Context(), view, upsert(t, k, `{"name":"late"}`), nil)
		return err
	}
	rig.Must(t, write(at, 0)) // opens a session
	if err := write(at, 3*wait); err != nil {
		t.Error(err)
	}
	err := write(shard.View{Epoch: at.Epoch - 1, Phase: shard.Done}, 3*wait)
	if _, stale := errors.AsType[*shard.StaleViewError](err); !stale {
		t.Errorf("by a former view: %v", err)
	}
}
