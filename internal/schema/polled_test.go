package schema

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestWhichPollsTellOfAChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w Watcher
		for _, step := range []struct {
			name    string
			stamps  Stamps
			age     time.Duration
			changed bool
			logins  uint64
		}{
			{"the first", Stamps{Whole: "a", Configured: 5}, 0, true, 1},
			{"the same", Stamps{Whole: "a", Configured: 5}, 0, false, 1},
			{"a session that has read the files earlier", Stamps{Whole: "a", Configured: 4}, 0, false, 1},
			{"DDL", Stamps{Whole: "b", Configured: 5}, 0, true, 1},
			{"a poller that lags", Stamps{Whole: "a", Configured: 5}, time.Minute, false, 1},
			{"a reload", Stamps{Whole: "b", Configured: 6}, 0, true, 2},
			{"a role", Stamps{Whole: "b", Roles: "r", Configured: 6}, 0, true, 3},
			{"another server", Stamps{Whole: "b", Roles: "r", Started: 1, Configured: 1}, 0, true, 4},
			{"its reload", Stamps{Whole: "b", Roles: "r", Started: 1, Configured: 2}, 0, true, 5},
			{"a secret", Stamps{Whole: "b", Roles: "r", Secret: "s", Started: 1, Configured: 2}, 0, true, 5},
		} {
			before := time.Now()
			time.Sleep(time.Second)
			w.NotePoll("s1", step.stamps, time.Now().Add(-step.age))
			if _, changed := w.ChangedSince(before); changed != step.changed || w.Polled("s1").Logins != step.logins {
				t.Errorf("%s: changed is %v, and Logins %d", step.name, changed, w.Polled("s1").Logins)
			}
		}
		long := time.Now().Add(-time.Hour)
		if at, _ := w.ChangedSince(long); time.Since(at) < 10*time.Second {
			t.Errorf("the last change hides the first: %v ago", time.Since(at))
		}
	})
}

func TestOnlyRecentPollsOfAllShardsConfirm(t *testing.T) {
	var w Watcher
	now := time.Now()
	w.NotePoll("s1", Stamps{Whole: "a"}, now)
	w.NotePoll("s2", Stamps{Whole: "b"}, now.Add(-time.Second))
	for name, c := range map[string]struct {
		shard, stamp string
		later        time.Duration
		want         bool
	}{
		"both agree":       {"s2", "b", 0, true},
		"one differs":      {"s2", "c", 0, false},
		"one is too old":   {"s2", "b", CheckEvery - time.Second, false},
		"one was not told": {"s3", "", 0, false},
	} {
		oldest, ok := w.Confirm([]string{"s1", c.shard}, []*Snapshot{{Stamp: "a"}, {Stamp: c.stamp}}, now.Add(c.later))
		if ok != c.want || ok && oldest != w.Polled("s2").Freshness {
			t.Errorf("%s: got %v, as of %v", name, ok, oldest.asked)
		}
	}
}
