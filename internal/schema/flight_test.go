package schema

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/shard"
)

// minuteLoad takes a minute, and counts how often it has ended.
func minuteLoad(ended *int) func(context.Context) error {
	return func(ctx context.Context) error {
		select {
		case <-time.After(time.Minute):
			*ended++
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func TestALoadOutlastsItsCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ended int
		began, f := time.Now(), new(Watcher).NewFlight()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := f.Do(ctx, minuteLoad(&ended)); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("the first caller gets %v", err)
		}
		if err := f.Since(began, minuteLoad(&ended)).Wait(t.Context()); err != nil || time.Since(began) != time.Minute {
			t.Fatalf("the second caller gets %v after %v", err, time.Since(began))
		}
		if ended != 1 || f.Begun() != 1 {
			t.Errorf("%d loads have begun, and %d have ended", f.Begun(), ended)
		}
	})
}

func TestCallersShareTheLoadAfterTheRunningOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ended int
		began, f := time.Now(), new(Watcher).NewFlight()
		f.Since(began, minuteLoad(&ended))
		time.Sleep(time.Second)
		later := f.Since(time.Now(), minuteLoad(&ended))
		err := errors.Join(f.Do(t.Context(), minuteLoad(&ended)), later.Wait(t.Context()))
		if err != nil || ended != 2 || time.Since(began) != 2*time.Minute {
			t.Errorf("%d loads have ended after %v, with %v", ended, time.Since(began), err)
		}
	})
}

func TestCloseEndsAllLoads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ended int
		w := new(Watcher)
		f := w.NewFlight()
		running := f.Since(time.Now(), minuteLoad(&ended))
		w.Close()
		if running.Wait(t.Context()) == nil || f.Do(t.Context(), minuteLoad(&ended)) == nil || ended > 0 {
			t.Errorf("a load has succeeded after Close")
		}
	})
}

// Guards P12: a reading that is slow or keeps failing shows, with what waits for it.
func TestDelaysNameWhatWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := new(Watcher)
		want := func(when string, slow, failing []Purpose) {
			t.Helper()
			if s, f := w.Delays("s1", time.Now()); !slices.Equal(s.Waiting, slow) || !slices.Equal(f.Waiting, failing) {
				t.Errorf("%s: %+v is slow, and %+v fails", when, s, f)
			}
		}
		attempt := func(purpose Purpose, took time.Duration, err error) {
			_ = w.Track("s1", purpose, func() error { // the error is the given one
				time.Sleep(took)
				return err
			})
		}
		go attempt(ForRows, 2*slowAfter, nil)
		time.Sleep(slowAfter / 2)
		go attempt(ForResults, slowAfter, nil)
		want("at first", nil, nil)
		time.Sleep(slowAfter / 2)
		want("later", []Purpose{ForResults, ForRows}, nil)
		time.Sleep(2 * slowAfter)
		want("after its end", nil, nil)

		denied := &shard.DownError{Shard: "s1", Err: &pgconn.PgError{Code: "42501"}}
		attempt(ForRouting, 0, denied)
		want("after one failure", nil, nil)
		attempt(ForRouting, slowAfter, denied)
		want("after two", nil, []Purpose{ForRouting})
		attempt(ForRouting, 0, nil)
		want("after a success", nil, nil)
		for range 2 {
			attempt(ForRows, slowAfter, &shard.DownError{Shard: "s1", Err: errors.New("connection refused")})
			attempt(ForResults, slowAfter, denied)
		}
		want("in an outage", nil, []Purpose{ForResults})
		time.Sleep(failureLife)
		want("without another attempt", nil, nil)
	})
}
