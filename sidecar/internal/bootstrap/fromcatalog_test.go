package bootstrap

import (
	"errors"
	"fmt"
	"testing"

	"ringside/shard/catalog"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// Guards P11: only what waiting cannot mend ends a start.
func TestWhichFailuresEndAStart(t *testing.T) {
	const id = "0123456789abcdef"
	saved, err := topology.Found(id, nil, nil, false)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name             string
		err              error
		fresh, withSaved bool // whether it is final
	}{
		{"the catalog is down", fmt.Errorf("load: %w", catalog.ErrUnavailable), false, false},
		{"a copy, or a wrong file", config.Errors{{Msg: "a copy"}}, true, true},
		{"an unreadable topology", errors.New("format 9"), true, false},
		{"the catalog is lost", &foreignShardError{cluster: topology.Identity{ID: id}}, true, false},
		{"another cluster's shard", &foreignShardError{cluster: topology.Identity{ID: "other"}}, true, true},
	} {
		if fresh, withSaved := isFinal(c.err, nil), isFinal(c.err, saved); fresh != c.fresh || withSaved != c.withSaved {
			t.Errorf("%s: final without a saved topology: %v, and with one: %v", c.name, fresh, withSaved)
		}
	}
}
