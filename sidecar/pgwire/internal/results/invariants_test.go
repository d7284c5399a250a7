package results

import (
	"crypto/sha256"
	"testing"

	"ringside/internal/resultcache"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

func TestOnlyAnUnchangedCopyConfirmsASnapshot(t *testing.T) {
	copyOn := func(server string, generation uint64, value byte) catalogCopy {
		place := resultcache.Place{Server: server, Generation: generation, Epoch: 5}
		return catalogCopy{place, [resultcache.StampSize]byte{value}}
	}
	seen := catalogCopies{"c1": copyOn("c1", 1, 'a')}
	for name, test := range map[string]struct {
		later    catalogCopy
		confirms bool
	}{
		"the same":                       {copyOn("c1", 1, 'a'), true},
		"another value":                  {copyOn("c1", 1, 'b'), false},
		"another server's":               {copyOn("c2", 1, 'a'), false},
		"of a server that has been away": {copyOn("c1", 6, 'a'), false},
	} {
		if got := seen.confirm(test.later); got != test.confirms {
			t.Errorf("%s: confirms is %v", name, got)
		}
	}
}

// A change of a definition also ends a token, a moment later at the latest. So a system test would not notice if the
// key lacked the versions.
func TestAKeyHasTheVersionsOfTheDefinitions(t *testing.T) {
	keyUnder := func(ofStatement int64, ofCatalogs string) [sha256.Size]byte {
		profile, err := newProfile([]byte("{}"), profileKey{}, []string{ofCatalogs})
		if err != nil {
			t.Fatal(err)
		}
		r := Read{scratch: make([]byte, keyHead), needs: needs{version: ofStatement}}
		return r.key(plan{snapshot: &snapshot{description: &description{}}, profile: profile}, 0)
	}
	key := keyUnder(1, "a")
	if key != keyUnder(1, "a") {
		t.Error("the same statement has another key")
	}
	if key == keyUnder(2, "a") {
		t.Error("the key lacks the version of the statement's relations")
	}
	if key == keyUnder(1, "b") {
		t.Error("the key lacks the version of the other definitions")
	}
}

// Direct DDL may have reached only one shard, so one session's answer does not stand for another's.
func TestEverySessionMustConfirmTheDefinitions(t *testing.T) {
	answered := func(checksum, want int64) question {
		return question{&backend.Answer{Done: true, Rows: [][][]byte{{wire.Int8(checksum)}}}, want}
	}
	unanswered := question{&backend.Answer{}, 2}
	for name, test := range map[string]struct {
		questions []question
		holds     bool
	}{
		"none was asked":          {nil, false},
		"each confirms its own":   {[]question{answered(1, 1), answered(2, 2)}, true},
		"the first differs":       {[]question{answered(3, 1), answered(2, 2)}, false},
		"the last differs":        {[]question{answered(1, 1), answered(3, 2)}, false},
		"the last gave no answer": {[]question{answered(1, 1), unanswered}, false},
	} {
		c := confirmation{questions: test.questions}
		if got := c.holds(); got != test.holds {
			t.Errorf("%s: holds is %v", name, got)
		}
	}
}
