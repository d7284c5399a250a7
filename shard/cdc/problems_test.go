package cdc

import (
	"log/slog"
	"slices"
	"testing"
	"time"
)

func TestProblems(t *testing.T) {
	const mib = 1 << 20
	degraded := func(s State) State {
		s.Role, s.Degraded, s.Reason, s.DegradedFor = StandBy, true, "cause", max(s.DegradedFor, time.Second)
		return s
	}
	late := []Problem{{Kind: FollowedLate, Cause: "cause"}}
	for name, c := range map[string]struct {
		state State
		want  []Problem
	}{
		"well":                 {State{Role: Active}, nil},
		"a change of follower": {degraded(State{Stalled: 3 * time.Second}), nil},
		"a start or a flush":   {degraded(State{DegradedFor: 8 * time.Second, Lag: time.Hour}), nil},
		"for long":             {degraded(State{DegradedFor: time.Minute}), late},
		"stalled":              {degraded(State{Stalled: 4 * time.Second}), late},
		"the slot is gone": {degraded(State{SlotLostAgo: time.Millisecond}), []Problem{{
			Kind: FollowedLate, Cause: "the replication slot was dropped or invalidated",
			Cure: "wait for the WAL reader to make a new one, which needs every open transaction on that server to end",
		}}},
		"it was gone earlier": {degraded(State{SlotLostAgo: time.Minute}), nil},
		"a right was taken": {degraded(State{Advice: "cure"}),
			[]Problem{{Kind: FollowedLate, Cause: "cause", Cure: "cure"}}},
		"off": {State{Role: Off, Reason: "cause", Advice: "cure"},
			[]Problem{{Kind: NotFollowed, Cause: "cause", Cure: "cure"}}},
		"left": {State{Role: StandBy, Left: map[string]string{"k": "cause"}},
			[]Problem{{Kind: KeyspaceLeft, Keyspace: "k", Cause: "cause"}}},
		"a hazard":       {State{Role: Active, Hazard: "cure"}, []Problem{{Kind: Hazardous, Cure: "let its owner run cure"}}},
		"WAL, no limit":  {State{Role: Active, Slot: "s", RetainedBytes: 900 * mib, SafeBytes: -1}, nil},
		"WAL, half used": {State{Role: Active, Slot: "s", RetainedBytes: 500 * mib, SafeBytes: 500 * mib}, nil},
		"WAL near its limit": {State{Role: Active, Slot: "s", RetainedBytes: 900 * mib, SafeBytes: 100 * mib}, []Problem{{
			Kind: SlotNearLimit, Cause: "slot s retains 900 MiB, and is lost after 100 MiB more",
			Cure: "end the oldest transaction on that server, or raise max_slot_wal_keep_size",
		}}},
	} {
		if got := c.state.Problems(); !slices.Equal(got, c.want) {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}

// The last mark in the log is old after a start and after a flush, although nothing stands still.
func TestOnlyTheLagOfAShardThatWasWellIsAStall(t *testing.T) {
	f := newFollower(Shard{Name: "s1"}, Config{}.WithDefaults(), Deps{}, nil, slog.New(slog.DiscardHandler))
	start := time.Now()
	at := func(second int) time.Time { return start.Add(time.Duration(second) * time.Second) }
	for _, step := range []struct {
		name    string
		second  int
		heard   sight
		stalled time.Duration
	}{
		{"a restart", 1, sight{aged: true, age: time.Hour}, 0},
		{"well", 2, sight{aged: true}, 0},
		{"the follower stands still", 6, sight{aged: true, age: 4 * time.Second}, 4 * time.Second},
		{"a flush", 7, sight{due: due{keyspaces: []string{allKeyspaces}}}, 0},
		{"after the flush", 12, sight{aged: true, age: 10 * time.Second}, 0},
		{"no mark since", 16, sight{aged: true, age: 14 * time.Second}, 4 * time.Second},
	} {
		f.hear(step.heard, at(step.second))
		if got := f.snapshot(at(step.second)).Stalled; got != step.stalled {
			t.Errorf("%s: stalled for %v, want %v", step.name, got, step.stalled)
		}
	}
}
