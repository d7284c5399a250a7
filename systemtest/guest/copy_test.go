package guest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"ringside/internal/local/realpgbouncer"
	"ringside/internal/rig"
)

// These tests guard P9 for dumps and snapshots, and that the cluster's own databases do not pass for one.

func TestADumpIsRefusedUntilItIsForked(t *testing.T) {
	t.Parallel()
	p := startProduction(t, rig.Postgres(t), 1)
	wantUntouched := p.stopAndCount()
	staging := newSite(t, newCaches(t), p.dump()...)

	staging.wantNoStart("a copy of cluster", "do not run that")
	staging.command("doctor").Fails("a copy of cluster", "ringside cluster fork")
	proposal := rig.Command{}.Run(t, rig.Program(t), "init", "--sql", "--postgres", staging.Plan.Catalog,
		"--redis", staging.Plan.Caches[0].Addr).Succeeds()
	if !rig.ContainsAll(proposal.Stderr, "a copy of cluster", "ringside cluster fork -c ringside.yaml") {
		t.Errorf("init says: %s", proposal.Stderr)
	}
	staging.command("cluster", "fork").Fails("the answer was not yes")
	staging.takePrintedStep()
	staging.Add().MustStart()
	staging.want("production", rig.NilReply)
	staging.write("staging")
	staging.want("staging", "staging")
	staging.awaitWell()
	wantUntouched()

	// The step does nothing to the original, even with the copy's cache servers.
	p.command("cluster", "fork", "--yes").Fails("no copy")
	newSite(t, staging.Plan.Caches, p.dsns...).command("cluster", "fork", "--yes").Fails("no copy")
	p.First().MustStart()
	p.want("production", "production")
}

func TestACopyOfSeveralShardsLeavesTheOriginalAlone(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	p := startProduction(t, rig.OwnPostgres(t, map[string]string{"max_prepared_transactions": "100"}), 2)
	id := rig.Decode[struct{ ID string }](t, p.First().Page("/topology")).ID
	wantUntouched := p.stopAndCount()
	theirs, snapshot := p.at(t, p.relay.Addr()), p.at(t, addrOf(p.snapshot()))

	// A snapshot may have the original's slot, and commits with and without a decision.
	execAt(t, snapshot[1], `select pg_create_logical_replication_slot('ringside_s2_`+id+`', 'pgoutput')`)
	for i, decide := range []string{`ringside.decide(1, encode('[]', 'hex'))`, `gen_random_uuid()`} {
		execAt(t, snapshot[1], fmt.Sprintf(`begin; insert into items values (%d); prepare transaction 'ringside:%s:%s:s1:1'`,
			i, id, textAt(t, snapshot[0], "select "+decide+"::text")))
	}
	for _, dsns := range [][]string{p.dump(), snapshot} {
		staging := newSite(t, newCaches(t), dsns[0])
		staging.wantNoStart("list the copy of shard s2")
		staging.command("cluster", "fork", "--yes").Fails("lacks shard s2")
		for _, original := range []string{theirs[1], p.dsns[1]} {
			staging.Plan.Shards = []rig.Shard{{DSN: dsns[0]}, {DSN: original}}
			staging.wantNoStart("a copy of cluster")
			staging.command("cluster", "fork", "--yes").Fails("shard s2 belongs to the original")
		}
		staging.Plan.Shards[1].DSN = dsns[1]
		staging.takePrintedStep()
		staging.want("production", rig.NilReply)
		staging.write("staging")
		staging.awaitWell()
		staging.First().MustRun("move", "start", "--vnodes", "0-16383", "--to", "s1", "--wait")
		staging.First().MustRun("move", "verify")
		staging.want("staging", "staging")
		staging.First().MustStop()
	}
	wantAt(t, snapshot[1], `select concat((select array_agg(id) from items), (select count(*) from pg_prepared_xacts),
		(select count(*) from pg_replication_slots where slot_name ~ '`+id+`'))`, "{0}00")

	for _, overlooked := range [][]string{nil, theirs[1:]} {
		dump := p.dump()[0]
		newSite(t, newCaches(t), append([]string{dump}, overlooked...)...).command("uninstall", "--yes").
			Succeeds("Only the copy", "shard s2")
		const rows = `select count(*)::text from users`
		wantAt(t, dump, rows+` where to_regnamespace('ringside') is null`, textAt(t, p.dsns[0], rows))
	}
	wantUntouched()
	p.First().MustStart()
	p.want("production", "production")

	// The same kind of snapshot is a restore once the sidecars have stopped. They start together, with the new DSNs.
	p.First().MustStop()
	restored := newSite(t, p.Plan.Caches, p.at(t, addrOf(p.snapshot()))...)
	restored.Add()
	for _, s := range restored.Sidecars {
		rig.Must(t, s.Launch())
	}
	for _, s := range restored.Sidecars {
		rig.Must(t, s.AwaitReady(t.Context()))
	}
	restored.want("production", "production")
}

func TestCopiesOfShardsThatDoNotFitAreNotForked(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	p := startProduction(t, rig.OwnPostgres(t, nil), 2)
	before := p.dump()
	p.First().MustRun("move", "start", "--vnodes", "0-16383", "--to", "s1", "--wait")
	after := p.dump()
	fork := func(dsns ...string) rig.Result {
		return newSite(t, newCaches(t), dsns...).command("cluster", "fork", "--yes")
	}
	fork(before[0], after[1]).Fails("nothing was changed", "0 of the shards own vnode 0")
	fork(after[0], before[1]).Fails("nothing was changed", "2 of the shards own vnode 0")

	// A dump through the SQL port has the rows of all shards, which a restore loads before it creates the triggers.
	ofSecond := textAt(t, before[1], "select json_agg(users)::text from users")
	execAt(t, before[0], `alter table users disable trigger all;
		insert into users select * from json_populate_recordset(null::users, '`+ofSecond+`')`)
	fork(before...).Fails("nothing was changed", "users has rows of other shards")
	fork(after...).Succeeds("The copy is now")
}

func TestACopyWhoseFileKeepsAServerOfTheOriginal(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	p := startProduction(t, rig.Postgres(t), 1)
	dump, before := p.dump(), p.First().Page("/topology")

	sameRedis := newSite(t, p.Plan.Caches, dump...)
	sameRedis.wantNoStart("sidecars are running", "cache servers of its own")
	sameRedis.command("cluster", "fork", "--yes").Fails("belongs to the original")

	sameCatalog := newSite(t, newCaches(t), dump...)
	sameCatalog.Plan.Catalog = p.Plan.Catalog
	sameCatalog.wantNoStart("shard s1 leads to a copy")
	sameCatalog.command("cluster", "fork", "--yes").Fails("nothing was changed")

	if plan := sameRedis.command("uninstall", "--yes").Succeeds().Stdout; strings.Contains(plan, "from cache server") {
		t.Errorf("uninstall has cleaned the original's Redis: %s", plan)
	}
	p.want("production", "production")
	if p.First().Page("/topology") != before {
		t.Error("the original's topology has changed")
	}
}

// The relay stands for a name such as localhost, which leads elsewhere on a copy of the machine.
func TestASnapshotUnderTheSameDSNIsACopy(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	p := startProduction(t, rig.OwnPostgres(t, nil), 1)
	wantUntouched := p.stopAndCount()
	snapshot := p.snapshot()
	down, dsn := rig.RelayDSN(t, p.at(t, addrOf(snapshot))[0], nil)
	down.Refuse()
	staging := newSite(t, newCaches(t), dsn)
	rig.Must(t, os.CopyFS(filepath.Join(staging.Dir, "a1"), os.DirFS(filepath.Join(p.Dir, "a1"))))
	rig.Must(t, staging.First().Launch())
	rig.Await(t, "the sidecar says why it waits", func() bool {
		page, err := staging.First().TryPage("/readyz")
		return err != nil && strings.Contains(page, "a copy of another machine")
	})
	staging.First().MustStop()
	wantUntouched()

	p.relay.MoveTo(addrOf(snapshot))
	staging.Plan.Catalog, staging.Plan.Shards = p.Plan.Catalog, p.Plan.Shards
	staging.takePrintedStep()
	staging.want("production", rig.NilReply)
	staging.write("staging")
	staging.First().MustStop()
	p.relay.MoveTo(addrOf(p.server))
	p.First().MustStart()
	p.want("production", "production")
}

func TestACopyIsRefreshedUnderItsSidecar(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	p := startProduction(t, rig.Postgres(t), 1)
	for range 5 { // the original's epoch is the later one
		p.First().MustRun("flush", "user")
	}
	wantUntouched := p.stopAndCount()
	dsn := p.server.Database(t)
	execAt(t, dsn, usersAndItems)
	staging := newSite(t, newCaches(t), dsn)
	a := staging.First().MustStart()
	for range 2 { // as a cluster that began by itself, and as a fork, whose epoch is the later one
		staging.write("staging")
		staging.awaitWell()
		staging.want("staging", "staging")
		// Pausing keeps the sidecar's sessions open, and keeps it from installing its schema amid the dump's.
		rig.Must(t, a.Signal(syscall.SIGSTOP))
		p.load(p.dsns[0], dsn)
		rig.Must(t, a.Signal(syscall.SIGCONT))
		rig.Await(t, "status names the step", func() bool {
			wantUntouched()
			page, _ := a.TryPage("/status")
			return strings.Contains(page, "ringside cluster fork")
		})
		staging.command("cluster", "fork", "--yes").Fails("sidecars are connected")
		a.MustStop()
		staging.takePrintedStep()
		staging.want("production", "staging")
	}
	wantUntouched()
}

// Each site here is a new pod, without a saved topology.
func TestTheClustersOwnDatabaseIsNoCopy(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	p := startProduction(t, rig.OwnPostgres(t, nil), 1)
	outdated, present := p.Plan.Caches, []rig.Cache{{Addr: rig.Redis(t).Addr()}}
	p.First().MustRun("cache", "add", "c3", present[0].Addr, "--wait")
	for _, name := range []string{"c1", "c2"} {
		p.First().MustRun("cache", "drain", name, "--wait")
		p.First().MustRun("cache", "remove", name, "--wait")
	}
	serves := func(what string, caches []rig.Cache, dsn string) {
		t.Log(what)
		pod := newSite(t, caches, dsn)
		pod.command("cluster", "fork", "--yes").Fails("no copy")
		pod.First().MustStart()
		pod.want("production", "production")
		pod.First().MustStop()
	}
	serves("an outdated file", outdated, p.Plan.Catalog)
	serves("a new pooler", present, realpgbouncer.Start(t, p.dsns[0], realpgbouncer.Options{PoolSize: 3}).DSN())
	serves("an outdated file with a new address", outdated, p.dsns[0])
	p.First().MustStop()
	rig.Must(t, p.server.Kill())
	rig.Must(t, p.server.Restart(t.Context()))
	serves("both, as the first sidecar after a restart", outdated, p.dsns[0])

	p.server = p.upgrade()
	p.relay.MoveTo(addrOf(p.server))
	p.dsns = p.at(t, addrOf(p.server))
	serves("pg_upgrade at the old address", present, p.Plan.Catalog)
	p.server = p.upgrade()
	p.dsns = p.at(t, addrOf(p.server))
	serves("pg_upgrade onto a new server", present, p.dsns[0])
	serves("a base backup on a new server", present, p.at(t, addrOf(p.snapshot()))[0])

	// With an outdated file too, nothing tells a restore from a copy. The refusal says what the file needs.
	restored := p.dump()[0]
	newSite(t, outdated, restored).wantNoStart("do not run that: make the file list cache server c3 at " + present[0].Addr)
	serves("a dump in a new database", present, restored)
}

func TestACatalogThatIsNoShardIsForkedOnlyAsACopy(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	server := rig.Postgres(t)
	p := &production{server: server, dsns: []string{server.Database(t), server.Database(t)}}
	execAt(t, p.dsns[0], usersAndItems)
	p.site = newSite(t, newCaches(t), p.dsns[0])
	p.Plan.Catalog = p.dsns[1]
	p.First().MustStart()
	p.write("production")

	dump := p.dump()
	staging := newSite(t, newCaches(t), dump[0])
	_, alias := rig.RelayDSN(t, p.Plan.Catalog, nil)
	for _, staging.Plan.Catalog = range []string{p.Plan.Catalog, alias} {
		staging.wantNoStart("a copy of cluster")
		staging.command("cluster", "fork", "--yes").Fails("nothing was changed", "the catalog")
		staging.command("uninstall", "--yes").Fails("nothing was changed", "the catalog")
	}
	staging.Plan.Catalog = dump[1]
	staging.takePrintedStep()
	staging.want("production", rig.NilReply)
	staging.write("staging")

	p.Plan.Catalog = alias
	_, p.Plan.Shards[0].DSN = rig.RelayDSN(t, p.dsns[0], nil)
	p.Add().MustStart()
	p.want("production", "production")
}
