package commit

import (
	"testing"

	"ringside/internal/sql/bind"
)

func TestWhenCommitIsSentAtOnce(t *testing.T) {
	const writes = bind.Writes
	type gateFacts struct {
		effects                                 bind.Effects
		reported, running, avoided, aging, bare bool
	}
	for name, c := range map[string]struct {
		gateFacts
		want Way
	}{
		"a write in autocommit":           {gateFacts{effects: writes, running: true}, ThroughGate},
		"the COMMIT of a client":          {gateFacts{effects: writes}, ThroughGate},
		"cached rows have changed":        {gateFacts{effects: writes, reported: true}, AfterReport},
		"a read has reported rows":        {gateFacts{reported: true, bare: true}, AfterReport},
		"its shape was stopped before":    {gateFacts{effects: writes, running: true, avoided: true}, AfterReport},
		"but it has reported nothing now": {gateFacts{effects: writes, avoided: true}, ThroughGate},
		"DDL":                             {gateFacts{effects: writes | bind.Alters, bare: true}, AfterReport},
		"a load that is under way":        {gateFacts{effects: writes | bind.CopyIn, running: true}, AfterReport},
		"a check that is growing old":     {gateFacts{effects: writes, running: true, aging: true}, AfterReport},
		"reads that are answered":         {gateFacts{effects: bind.Locks}, Plainly},
		"a read that is not":              {gateFacts{running: true}, AfterReport},
		"nothing is cached or placed":     {gateFacts{effects: writes, running: true, bare: true}, Plainly},
	} {
		s := situation{Facts: Facts{Effects: c.effects, Bare: c.bare}, avoidsGate: c.avoided, checkIsAging: c.aging}
		if got := s.way(observed{reported: c.reported, running: c.running}); got != c.want {
			t.Errorf("%s: got way %q, want %q", name, got, c.want)
		}
	}
}
