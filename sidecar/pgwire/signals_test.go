package pgwire

import (
	"context"
	"testing"
)

// A signal never goes to a client that may not be the one meant.
func TestFindingAClientAmongSidecars(t *testing.T) {
	const has, lacks, late, noPort = `{"found":{"id":7}}`, `{}`, `{"late":true}`, ``
	for _, test := range []struct {
		answers                  []string
		complete, found, refused bool
	}{
		{answers: []string{lacks, has, noPort}, complete: true, found: true},
		{answers: []string{has}, found: true},
		{answers: []string{lacks, noPort}, complete: true},
		{answers: []string{has, has}, complete: true, refused: true},
		{answers: []string{lacks, late}, complete: true, refused: true},
		{answers: []string{lacks}, refused: true},
	} {
		all := allClients{askAll: func(context.Context, []byte) (answers [][]byte, complete bool) {
			for _, answer := range test.answers {
				answers = append(answers, []byte(answer))
			}
			return answers, test.complete
		}}
		if found, err := all.Find(t.Context(), 7); (found != nil) != test.found || (err != nil) != test.refused {
			t.Errorf("%+v: got %v and %v", test, found, err)
		}
	}
}
