package systemtest

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"ringside/internal/local/localcluster"
)

// Migrations in a proof. Each keeps the values that the checker knows, and may be repeated, since a shard can die
// between its commit and its answer. They do not wait for moves: a move that fails by one is no fault, a lost write is.

// A proofMigration is a change of the table users, and the change that takes it back.
type proofMigration struct{ what, do, undo string }

// recompile makes sessions plan the proof's own trigger again: PL/pgSQL keeps the types that a row's fields had.
// overlookProofTriggers has put the function into that schema.
const recompile = "; alter function ringside.proof_note() cost 100"

var proofMigrations = []proofMigration{
	{
		"a column is added or dropped",
		"alter table public.users add if not exists extra int default 7",
		"alter table public.users drop if exists extra",
	},
	{
		"the table is rewritten",
		"alter table public.users alter visits type bigint using visits + 0",
		"cluster public.users using users_pkey",
	},
	{
		"a column is retyped",
		"alter table public.users alter name type varchar(100)" + recompile,
		"alter table public.users alter name type text" + recompile,
	},
	{
		"the replica identity is changed",
		"alter table public.users replica identity full",
		"alter table public.users replica identity default",
	},
	{
		"an index is made or dropped",
		"create index if not exists users_by_name on public.users (name)",
		"drop index if exists public.users_by_name",
	},
}

const migrationLaneName = "migrations"

// migrationLanes rest for long: each flush would hide a stale copy, and moves must get to their cut-over. A lane rests
// for at most one and a half times its average, so the first migration begins within the length of any run.
func migrationLanes(length time.Duration) []lane {
	rest := min(length*2/3, 20*time.Second)
	done := make([]bool, len(proofMigrations))
	migrate := func(s *schedule, rnd *rand.Rand) (string, error) {
		i := rnd.IntN(len(proofMigrations))
		m, statements := proofMigrations[i], proofMigrations[i].do
		if done[i] {
			statements = m.undo
		}
		done[i] = !done[i]
		return m.what + ": " + statements, s.migrate(statements, rnd)
	}
	return []lane{{migrationLaneName, rest, migrate}, {"flush", 2 * rest, (*schedule).flush}}
}

// migrationsWanted is one, and one more for each minute.
func migrationsWanted(length time.Duration, lanes []lane) int {
	if !slices.ContainsFunc(lanes, func(l lane) bool { return l.name == migrationLaneName }) {
		return 0
	}
	return 1 + int(length.Minutes())
}

// migrate runs statements on one shard after the other, with a pause in which the shards differ. It goes on after the
// end of the schedule, so that they end up alike.
func (s *schedule) migrate(statements string, rnd *rand.Rand) error {
	for _, i := range rnd.Perm(len(s.p.c.Shards)) {
		if err := migrateShard(s.p.c.Shards[i], statements); err != nil {
			s.p.fault("%v", err)
			return err
		}
		s.pause(between(rnd, 0, time.Second))
	}
	s.p.migrations.Add(1)
	return nil
}

// migrateShard waits for its lock in short attempts, as a careful migration does: all clients queue up behind it.
func migrateShard(sh *localcluster.Shard, statements string) error {
	for begun := time.Now(); ; time.Sleep(askAgain) {
		err := onShard(sh, "set lock_timeout = '300ms'; "+statements)
		if err == nil {
			return nil
		}
		if time.Since(begun) > recoverWithin {
			return fmt.Errorf("not within %v on %s: %s: %w", recoverWithin, sh.Name, statements, err)
		}
	}
}

func (s *schedule) flush(rnd *rand.Rand) (string, error) {
	return "the keyspace is flushed", s.command(s.any(rnd), []string{"flush", "user"})
}

// shardedByCommand reports whether the tables of a run are sharded by `table shard`, and so have no column for the
// vnode. The others are attached. The two seeds of the short run cover both.
func shardedByCommand(seed uint64) bool { return seed%3 != 1 }
