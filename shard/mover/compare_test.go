package mover

import (
	"context"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/internal/wait"
	"ringside/ring"
	"ringside/shard"
	"ringside/shard/catalog"
)

// oneTenant returns a fixture whose notes all have one author, and that author's vnode.
func oneTenant(t *testing.T, rows int) (*fixture, []uint16) {
	r := newFixture(t, 0, notesTable)
	r.exec("s1", `insert into notes select i, 7, 0 from generate_series(1, $1::int) i`, rows)
	r.exec("s1", `analyze notes`)
	r.shardTable("notes", "author")
	return r, []uint16{ring.Vnode([]byte("7"))}
}

func TestTheFreezeComparesTheRowsThatDiffered(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		rows       int
		harm, want string
	}{
		"changed":  {100, `update notes set v = 1 where id <= 3`, "(of 3 changed ones)"},
		"lost":     {100, `delete from notes where id <= 2`, "(of 2 changed ones)"},
		"invented": {100, `insert into notes values (0, 7, 0)`, "(of 1 changed ones)"},
		"too many": {maxTouched + 1, `update notes set v = 1`, "differ between the shards"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			rig.SoakIf(t, c.rows > maxTouched)
			r, vnodes := oneTenant(t, c.rows)
			m, harmed := r.mover("a", nil), false
			m.after = func(shard.MoveStep) error {
				if !harmed && r.text("s2", `select count(*)::text from ringside.part where copied`) == "1" {
					harmed = true
					r.exec("s2", `set local ringside.mover = 'on'; `+c.harm)
				}
				return nil
			}
			r.start(m)
			p := r.await(r.request("s1", "s2", vnodes, 1))[0]
			if p.State != catalog.PartFailed || !strings.Contains(p.Why, c.want) {
				t.Errorf("want a failure with %q, got %s: %+v", c.want, p.State, p.Progress)
			}
		})
	}
}

func TestALargeTenantThatWritesWithoutPauseMoves(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	rig.Busy(t)
	const rows, hot = 30_000, 30
	r, vnodes := oneTenant(t, rows)
	conn, acknowledged := rig.Connect(t, r.dsn["s1"]), int64(0)
	ctx, stop := context.WithCancel(t.Context())
	var writer sync.WaitGroup
	defer writer.Wait()
	defer stop()
	writer.Go(func() {
		const raise = `update notes set v = v + 1 where id = any(array(select generate_series(1, $1::int, $2::int)))`
		for wait.Sleep(ctx, 10*time.Millisecond) == nil {
			if tag, err := conn.Exec(t.Context(), raise, rows, rows/hot); err == nil { // s1 refuses from the freeze on
				acknowledged += tag.RowsAffected()
			}
		}
	})
	r.start(r.mover("a", func(c *Config) { c.Block = 0 })) // the default
	move := r.request("s1", "s2", vnodes, 1)
	rig.Within(t, 5*time.Minute, "the tenant has moved", func() bool {
		p := r.status(move)
		if p.Attempts > 15 {
			t.Fatalf("no cut-over fits into the block of writes: %+v", p.Progress)
		}
		return r.now().Owners[vnodes[0]] == 1
	})
	stop()
	writer.Wait()
	if got := r.text("s2", `select sum(v)::text from notes`); acknowledged == 0 || got != strconv.FormatInt(acknowledged, 10) {
		t.Errorf("s2 has %s of %d acknowledged writes", got, acknowledged)
	}
}
