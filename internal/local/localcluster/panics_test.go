package localcluster

import (
	"fmt"
	"testing"
)

func TestOnlyAPanicThatWasNotInjectedIsAnError(t *testing.T) {
	s := &Sidecar{panics: &panicWatch{}}
	fmt.Fprint(s.panics, "error=\"panic: failpoint loaded\"\nerror=\"pan")
	if err := s.Panicked(); err != nil {
		t.Fatal(err)
	}
	fmt.Fprint(s.panics, "ic: index out of range\"\nready\n")
	if s.Panicked() == nil {
		t.Fatal("a panic that came in two writes was missed")
	}
}
