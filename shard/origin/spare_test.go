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

func TestLoadSpareIsRefusedWhileRequestsWait(t *testing.T) {
	f := newFixture(t, Config{}, usersTable, `insert into users values (1, 'a')`)
	f.SetLimit("s1", 2)
	ks := users(t)
	keys := []keyspace.Key{key(t, ks, "user:1")}
	rows, view, err := f.LoadSpare(t.Context(), "s1", ks, keys)
	if err != nil || len(rows) != 1 || !rows[0].Found || view != at {
		t.Fatalf("%v %v %v", rows, view, err)
	}
	entered, release, done := make(chan struct{}), make(chan struct{}), make(chan error, 2)
	go func() {
		_, err := f.Write(context.Background(), "s1", at, upsert(t, keys[0], `{"name":"b"}`), func() (bool, error) { close(entered); <-release; return false, nil })
		done <- err
	}()
	<-entered
	go func() {
		_, _, err := f.Load(context.Background(), "s1", ks, keys)
		done <- err
	}()
	rig.Await(t, "a request waits", func() bool { return f.Pools()[0].Waiting == 1 })
	start := time.Now()
	if _, _, err := f.LoadSpare(t.Context(), "s1", ks, keys); !errors.Is(err, shard.ErrOverloaded) || time.Since(start) > plenty/4 {
		t.Errorf("got %v after %v", err, time.Since(start))
	}
	close(release)
	for range 2 {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	if s := f.Pools()[0]; s.Spared != 1 || s.SpareShed != 1 {
		t.Errorf("%+v", s)
	}
}
