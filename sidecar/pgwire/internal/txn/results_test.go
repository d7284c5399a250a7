package txn

import (
	"testing"

	"ringside/internal/sql/bind"
)

func TestOnlyAClientThatHasJustReadUsesCachedResults(t *testing.T) {
	for name, test := range map[string]struct {
		client *Client
		may    bool
	}{
		"no transaction":              {&Client{}, true},
		"reads":                       {&Client{tx: &Transaction{}}, true},
		"known local settings":        {&Client{tx: &Transaction{effects: bind.LocalSettings}}, true},
		"a write":                     {&Client{tx: &Transaction{effects: bind.Writes}}, false},
		"a lock":                      {&Client{tx: &Transaction{effects: bind.Locks}}, false},
		"a statement that is unknown": {&Client{tx: &Transaction{impure: true}}, false},
		"a failed transaction":        {&Client{tx: &Transaction{failed: true}}, false},
		"state in its session":        {&Client{held: []*Session{{kept: true}}}, false},
		"session mode":                {&Client{Login: Login{SessionMode: true}}, false},
		"a shard of its choice":       {&Client{Login: Login{Shard: "s2"}}, false},
	} {
		if why := test.client.ResultBypassReason(); (why == "") != test.may {
			t.Errorf("%s: the obstacle is %q", name, why)
		}
	}
}
