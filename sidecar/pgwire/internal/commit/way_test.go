package commit

import (
	"testing"

	"ringside/internal/sql/bind"
)

func TestWhenCommitIsSentAtOnce(t *testing.T) {
	const writes = bind.Writes
	type facts struct {
		effects                                 bind.Effects
		reported, running, avoided, aging, bare bool
		calls                                   bool
		other, cached, reads                    bool // other: it is not plain
	}
	for name, c := range map[string]struct {
		facts
		want Way
	}{
		"a plain write in autocommit":     {facts{effects: writes, running: true}, BehindChecks},
		"the COMMIT of a client":          {facts{effects: writes}, BehindChecks},
		"a write that is not plain":       {facts{effects: writes, other: true}, AfterReport},
		"cached rows have changed":        {facts{effects: writes, reported: true}, AfterReport},
		"cached rows may be changing":     {facts{effects: writes, running: true, cached: true}, AfterReport},
		"none has changed":                {facts{effects: writes, cached: true}, BehindChecks},
		"a read has reported rows":        {facts{reported: true, bare: true}, AfterReport},
		"its shape was stopped before":    {facts{effects: writes, running: true, avoided: true}, AfterReport},
		"but it has reported nothing now": {facts{effects: writes, avoided: true}, BehindChecks},
		"a pipeline that also reads":      {facts{effects: writes, running: true, reads: true}, AfterReport},
		"a block that has read":           {facts{effects: writes, reads: true}, BehindChecks},
		"DDL":                             {facts{effects: writes | bind.Alters, bare: true}, AfterReport},
		"a load that is under way":        {facts{effects: writes | bind.CopyIn, running: true}, AfterReport},
		"a check that is growing old":     {facts{effects: writes, running: true, aging: true}, AfterReport},
		"a call that is likely to read":   {facts{effects: writes, running: true, other: true, calls: true}, IfUnwritten},
		"it has written before":           {facts{effects: writes, running: true, other: true, calls: true, avoided: true}, AfterReport},
		"it follows a lock":               {facts{effects: writes | bind.Locks, other: true, calls: true}, AfterReport},
		"reads that are answered":         {facts{effects: bind.Locks}, Plainly},
		"a read that is not":              {facts{running: true}, AfterReport},
		"nothing is cached or placed":     {facts{effects: writes, running: true, bare: true, other: true}, Plainly},
	} {
		s := situation{shapeWaits: c.avoided, checkIsAging: c.aging, Facts: Facts{
			Effects: c.effects, Bare: c.bare, Spread: !c.bare, Plain: !c.other, WritesCached: c.cached, Reads: c.reads,
			OnlyCalls: c.calls,
		}}
		if got := s.way(observed{reported: c.reported, running: c.running}); got != c.want {
			t.Errorf("%s: got way %q, want %q", name, got, c.want)
		}
	}
}
