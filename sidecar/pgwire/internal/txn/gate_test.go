package txn

import (
	"testing"

	"ringside/internal/sql/bind"
)

func TestWhenCommitIsSentAtOnce(t *testing.T) {
	const writes = bind.Writes
	for name, c := range map[string]struct {
		gateFacts
		want commitWay
	}{
		"a write in autocommit":           {gateFacts{effects: writes, running: true}, throughGate},
		"the COMMIT of a client":          {gateFacts{effects: writes}, throughGate},
		"cached rows have changed":        {gateFacts{effects: writes, reported: true}, afterPreparing},
		"a read has reported rows":        {gateFacts{reported: true, bare: true}, afterPreparing},
		"its shape was stopped before":    {gateFacts{effects: writes, running: true, avoided: true}, afterPreparing},
		"but it has reported nothing now": {gateFacts{effects: writes, avoided: true}, throughGate},
		"DDL":                             {gateFacts{effects: writes | bind.Alters, bare: true}, afterPreparing},
		"a load that is under way":        {gateFacts{effects: writes | bind.CopyIn, running: true}, afterPreparing},
		"a check that is growing old":     {gateFacts{effects: writes, running: true, checkAge: gateAge + 1}, afterPreparing},
		"reads that are answered":         {gateFacts{effects: bind.Locks}, plainly},
		"a read that is not":              {gateFacts{running: true}, afterPreparing},
		"nothing is cached or placed":     {gateFacts{effects: writes, running: true, bare: true}, plainly},
	} {
		if got := c.way(); got != c.want {
			t.Errorf("%s: got way %d, want %d", name, got, c.want)
		}
	}
}
