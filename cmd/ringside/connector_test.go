package main

import (
	"reflect"
	"slices"
	"testing"

	"ringside/cmd/ringside/internal/adminclient"
)

// kong finds the arguments of Run only when a command runs, so the compiler cannot check this.
func TestACommandGetsAClientExactlyIfItTakesOne(t *testing.T) {
	for name, node := range leaves(t) {
		target := node.Target.Addr()
		arguments := slices.Collect(target.MethodByName("Run").Type().Ins())
		takes := slices.Contains(arguments, reflect.TypeFor[*adminclient.Client]())
		if _, gets := target.Interface().(connector); gets != takes {
			t.Errorf("%s takes a client: %t, and gets one: %t", name, takes, gets)
		}
	}
}
