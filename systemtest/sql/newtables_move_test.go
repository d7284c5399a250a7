package sql

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/failpoint"
	"ringside/internal/rig"
	"ringside/ring"
	"ringside/shard"
)

// These tests are of promises P4 and P10 for a migration that shards a new table while a move or a pin begins.

// A migrationRace has one team go from s1 to s2, while a migration makes the table memo.
type migrationRace struct {
	*teams
	points  *bank
	team    string
	command []string
}

// raceTeams is how many teams there are, each of which gets one memo.
const raceTeams = 100

var (
	pinTeam  = func(team string) []string { return []string{"override", "set", team, "s2"} }
	moveTeam = func(team string) []string {
		return []string{"move", "start", "--vnodes", fmt.Sprint(ring.Vnode([]byte(team))), "--to", "s2"}
	}
	allMemos = fmt.Sprintf("insert into memo (team_id) select generate_series(1, %d)", raceTeams)
)

// A migrationOrder is one order of the steps of a migration and a move. Its run leaves the table committed.
type migrationOrder struct {
	name string
	run  func(migrationRace)
}

// tryOrders runs each order with a team of its own, and then checks the table and the move.
func tryOrders(t *testing.T, command func(team string) []string, orders ...migrationOrder) {
	m := startTeams(t, plan{config: "invalidation: off"})
	points, first := &bank{cluster: m.cluster, bankState: &bankState{}}, m.First()
	m.migrate(fmt.Sprintf("insert into team select generate_series(21, %d)", raceTeams))
	first.MustStop()
	first.Binary = rig.FailingProgram(t)
	points.launch(first)
	for i, team := range m.keysOn(0, 1, len(orders)) {
		t.Run(orders[i].name, func(t *testing.T) {
			own := &teams{cluster: m.handle(t), keys: strings.NewReplacer("{A}", fmt.Sprint(team))}
			own.connect()
			own.migrate("drop table if exists memo")
			r := migrationRace{own, &bank{cluster: own.cluster, bankState: points.bankState}, fmt.Sprint(team), nil}
			r.command = command(r.team)
			orders[i].run(r)
			rig.Must(t, differ("the move", r.awaitEnd(), "done"))
			r.wantPlaced("memo", raceTeams)
			r.app.want(fmt.Sprint(raceTeams), "select count(distinct team_id) from memo")
			rig.Must(t, differ("the team's memos on s2", r.admin(1, "select count(*) from public.memo where team_id = "+r.team), "1"))
			first.MustRun("move", "verify")
		})
	}
}

func (r migrationRace) startMove()       { r.First().MustRun(r.command...) }
func (r migrationRace) awaitEnd() string { return movingBank{r.points}.awaitMove() }

// startWaitingMove returns when `status` says that the move waits for a transaction.
func (r migrationRace) startWaitingMove() {
	r.Helper()
	r.startMove()
	rig.Eventually(r, func() error {
		return containsAll("status", r.First().Run("status").Stdout, "under way: move ", "process ", "let it finish")
	})
}

// holdMove starts the move, and stops it before a step until letGo.
func (r migrationRace) holdMove(step shard.MoveStep) {
	r.Helper()
	at := failpoint.BeforeMove(step.String())
	r.points.order(r.First(), points{at: holds})
	r.startMove()
	r.points.awaitHeld(r.First(), at)
}

func (r migrationRace) letGo() { r.points.order(r.First(), nil) }

// commitAround runs a function while the migration's COMMIT stands at a point. Recovery is off meanwhile, since it
// would soon finish the commit.
func (r migrationRace) commitAround(at failpoint.Point, meanwhile func()) {
	r.Helper()
	r.migrate("begin", inlineMemo, allMemos)
	r.points.order(r.First(), points{at: holds}, failpoint.Resolver)
	r.Cleanup(r.letGo) // after a failure, the next order would wait for the commit's locks
	committed := make(chan error, 1)
	go func() {
		_, err := r.app.try("commit")
		committed <- err
	}()
	r.points.awaitHeld(r.First(), at)
	meanwhile()
	r.letGo()
	rig.Must(r, <-committed)
}

// repeatAfterMove follows a migration that has failed.
func (r migrationRace) repeatAfterMove() {
	r.Helper()
	r.migrate("rollback")
	for shard := range r.shards {
		rig.Must(r, differ("the table", r.admin(shard, "select to_regclass('public.memo')::text"), "NULL"))
	}
	r.letGo()
	r.awaitEnd()
	r.migrate("begin", inlineMemo, allMemos, "commit")
}

var (
	moveAfterCreate = migrationOrder{"the move begins after CREATE TABLE", func(r migrationRace) {
		r.migrate("begin", inlineMemo)
		r.startWaitingMove()
		r.migrate(allMemos, "commit")
	}}
	// The team's memo is on the home shard when the table gets its foreign key, and the snapshot has the team there too.
	moveAfterSnapshot = migrationOrder{"the move ends after the migration's snapshot", func(r migrationRace) {
		r.migrate("begin isolation level repeatable read",
			"create table memo (team_id bigint primary key)", "insert into memo values ({A})")
		r.startMove()
		r.awaitEnd()
		r.migrate(memoKey + " not valid")
		r.app.wantError("40001", "commit")
		r.repeatAfterMove()
	}}
)

func TestAPinWaitsForAMigration(t *testing.T) {
	t.Parallel()
	tryOrders(t, pinTeam, moveAfterCreate)
}

func TestAMigrationsSnapshotHidesNoMove(t *testing.T) {
	t.Parallel()
	tryOrders(t, moveTeam, moveAfterSnapshot)
}

var migrationOrders = []migrationOrder{
	{"the move is planned before BEGIN", func(r migrationRace) {
		r.holdMove(shard.MoveExpect)
		r.migrate("begin", inlineMemo, allMemos, "commit")
		r.letGo()
	}},
	{"the move begins before BEGIN", func(r migrationRace) {
		r.holdMove(shard.MoveEnlist)
		r.migrate("begin", inlineMemo)
		r.refuses("while rows are being moved", allMemos)
		r.repeatAfterMove()
	}},
	{"the move has switched before BEGIN", func(r migrationRace) {
		r.holdMove(shard.MoveClean)
		r.migrate("begin", inlineMemo)
		r.refuses("while rows are being moved", "commit")
		r.repeatAfterMove()
	}},
	{"the move ends after BEGIN", func(r migrationRace) {
		r.migrate("begin", "select from schema_migrations")
		r.startMove()
		r.awaitEnd()
		r.migrate(inlineMemo, allMemos, "commit")
	}},
	{"the move ends before the foreign key", func(r migrationRace) {
		r.migrate("begin", bareMemo, "insert into memo (team_id) values ({A})")
		r.startMove()
		r.awaitEnd()
		r.migrate(memoKey + " not valid")
		r.refuses("has rows already", "commit")
		r.repeatAfterMove()
	}},
	moveAfterSnapshot,
	moveAfterCreate,
	{"the move begins before COMMIT", func(r migrationRace) {
		r.migrate("begin", inlineMemo, allMemos)
		r.startWaitingMove()
		r.migrate("commit")
	}},
	{"the move begins behind the migration's fence", func(r migrationRace) {
		r.awaitFenced(r.First(), r.team)
		r.migrate("begin", "select from team where id = {A}")
		r.startWaitingMove()
		r.migrate(inlineMemo, allMemos, "commit")
	}},
	{"the move is asked for while only s1 has committed", func(r migrationRace) {
		r.commitAround(failpoint.Decided, func() {
			rig.Must(r, containsAll("the refusal", r.First().Run(r.command...).Stderr, "the move was not begun", "memo"))
		})
		r.startMove()
	}},
	{"the move ends before the table is recorded", func(r migrationRace) {
		r.commitAround(failpoint.BranchesCommitted, func() {
			r.startMove()
			r.awaitEnd()
		})
	}},
	{"the move begins after COMMIT", func(r migrationRace) {
		r.migrate("begin", inlineMemo, allMemos, "commit")
		r.startMove()
	}},
}

func TestAMigrationRacesAPin(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	tryOrders(t, pinTeam, migrationOrders...)
}

func TestAMigrationRacesAMove(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	tryOrders(t, moveTeam, migrationOrders...)
}
