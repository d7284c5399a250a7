package compat

import (
	"strings"
	"testing"

	"ringside/internal/rig"
)

// Guards P4 in a rolling upgrade: the first release cannot move a table whose vnode is computed, so it must refuse
// rather than leave the rows behind. Without that table it moves rows on the upgraded schema.
func TestTheReleasedMoverRefusesATableWithoutTheColumn(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	release, present := builds(t, releases[0])
	c, old := newCluster(t, release, true)
	current := c.add(t, present)
	c.awaitSchemaAbove(t, release.schema)
	for _, s := range c.Shards {
		query(t, s.DSN(), `create table public.notes (id bigint primary key)`)
		query(t, s.DSN(), `select ringside.guard_table('public.notes', 'id')::text`)
	}
	stop(t, current)

	move := []string{"move", "start", "--vnodes", "0-8000", "--to", "s2", "--wait"}
	if r := c.ask(t, release, old, move...); r.Code == 0 || !strings.Contains(r.Stderr, "public.notes") {
		t.Fatalf("exit %d, want a refusal that names the table\n%s", r.Code, r.Stderr)
	}
	for _, s := range c.Shards {
		query(t, s.DSN(), `select ringside.detach('public.notes')::text`)
	}
	c.ask(t, release, old, move...).Succeeds()
	c.loaded().check(t, old)
}
