package mover

import (
	"errors"
	"testing"

	"ringside/internal/rig"
	"ringside/shard/catalog"
	"ringside/shard/origin"
)

// Promise P9: no session of the mover is used on the database of another cluster.
func TestForeignShardIsRefused(t *testing.T) {
	t.Parallel()
	r := newFixture(t, 1)
	r.exec("s2", `update ringside.view set topology = 'theirs'`)
	m := r.mover("a", nil)
	m.deps.Owns = func(topology []byte) error {
		if string(topology) != "topology" {
			return errors.New("not ours")
		}
		return nil
	}
	p := m.newPart(catalog.Part{ID: 1, NewPart: catalog.NewPart{From: "s1", To: "s2"}}, 1, newTurn())
	defer p.from.close()
	defer p.to.close()
	for what, err := range map[string]error{
		"Admit":  m.Admit(t.Context(), "s2", r.dsn["s2"], nil),
		"Attach": m.Attach(t.Context(), "s2", "counters", "id"),
		"a part": p.to.open(t.Context()),
	} {
		if foreign, ok := errors.AsType[*origin.ForeignShardError](err); !ok || foreign.Shard != "s2" {
			t.Errorf("%s: %v", what, err)
		}
	}
	if err := p.from.open(t.Context()); err != nil {
		t.Errorf("our own shard: %v", err)
	}
	if err := m.Admit(t.Context(), "s3", rig.Postgres(t).Database(t), nil); err != nil {
		t.Errorf("a blank database: %v", err)
	}
}
