package uninstall

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"ringside/internal/deployment"
	"ringside/internal/local/childproc"
	"ringside/internal/local/realpgbouncer"
	"ringside/internal/rig"
	"ringside/shard/cdc"
	"ringside/sidecar/topology"
)

const events = `create table events (id int, tenant text not null, primary key (tenant, id)) partition by hash (tenant);
create table events_0 partition of events for values with (modulus 2, remainder 0);
create table events_1 partition of events for values with (modulus 2, remainder 1);
create table logs (like events including all) partition by hash (tenant);
create table logs_0 partition of logs for values with (modulus 1, remainder 0)`

// Invariant U4. The role is named ringside, so that it gets a search_path, and the catalog is another database.
func TestEveryStepMayBeTheLastOfARun(t *testing.T) {
	addr, client := startRedis(t)
	shardDSN, catalogDSN := rig.Postgres(t).Database(t), rig.Postgres(t).Database(t)
	f := configure(t, addr, catalogDSN, shardDSN)
	f.exec(shardDSN, users, events)
	before, blank := f.dump(shardDSN), f.dump(catalogDSN)
	f.install()
	f.must(topology.Save(deployment.TopologyFile(f.d.Config), f.t))
	f.exec(shardDSN, createSlot(ownSlot), `create publication ringside for table users`,
		`select ringside.attach('events', 'tenant'), ringside.guard_table('users', 'id')`,
		// What interrupted builds leave: the index of one partition, and an invalid one.
		`create index logs_0_ringside_idx on logs_0 (ringside.vnode(tenant::text), tenant, id)`,
		`create index users_ringside_idx on users (ringside.vnode(id::text), id)`,
		`update pg_index set indisvalid = false where indexrelid = 'users_ringside_idx'::regclass`)
	marker := "1 id=" + clusterID + " as=c1 of=catalog"
	f.must(client.MSet(t.Context(), "rs:ring", marker, "rs:closed:s1", 3, "mine", 1).Err())

	var done []string
	for more := true; more; {
		s := newSurvey(f.d)
		s.run(t.Context())
		f.must(s.plan.Err())
		if more = len(s.plan.Places) > 0; more {
			step := s.plan.Places[0].Steps[0]
			f.must(step.do(t.Context()))
			done = append(done, step.What)
		}
		s.close(t.Context())
		if len(done) > 30 {
			t.Fatalf("no end of steps: %q", done)
		}
	}
	f.wantDump(shardDSN, before)
	f.wantDump(catalogDSN, blank)
	f.wantKeys(client, "mine")
	f.wantLines(done[len(done)-3:], "the search_path of the role ringside", "the schema ringside", "the file topology")
}

// The release has another schema, a large object without a comment, column lists, and no cluster id.
func TestWhatTheReleaseHasInstalled(t *testing.T) {
	db := owned(t, users)
	f := configure(t, "", db.DSN, db.DSN)
	before := f.dump(db.SuperuserDSN)
	schema, err := os.ReadFile("../../../../shard/origin/testdata/schema10.sql")
	f.must(err)
	old, err := topology.Bootstrap(nil, f.t.Shards)
	f.must(err)
	f.exec(db.DSN, string(schema))
	f.installCatalog(db.DSN, old)
	f.exec(db.DSN, `select ringside.forward(), ringside.attach('users', 'id')`,
		fmt.Sprintf(`insert into ringside.view (shard, epoch, phase, topology) values ('s1', 1, 3, '\x%x')`,
			old.Encode()),
		`create publication ringside for table users (id)`,
		createSlot(cdc.SlotName("s1")))
	f.uninstall()
	f.wantDump(db.SuperuserDSN, before)
}

// Invariants U1 and U3.
func TestWhatDependsOnRingsideIsRefused(t *testing.T) {
	db := owned(t, users+`; create table items (like users including all)`)
	f := configure(t, "", db.DSN, db.DSN)
	f.install()
	f.exec(db.DSN, `select ringside.attach('users', 'id');
create view everything as select * from users;
create index on users (ringside_vnode, name);
alter table users add constraint positive check (ringside_vnode >= 0);
create index by_vnode on items (ringside.vnode(name));
create function place(k text) returns int language plpgsql as 'begin return RINGSIDE.vnode(k); end';
create table ringside.salaries (n int);
create function ringside.admit(patient text) returns int language sql as 'select 1';
create table audit (vnode int references ringside.owner);
create publication ringside for table users;
insert into ringside.part (id, side, state, peer) values (1, 'source', 'moved', 's2')`,
		createSlot("reports"), createSlot(ownSlot))
	f.exec(db.SuperuserDSN, `select ringside.guard_table('items', 'id'); alter table items owner to `+db.Other,
		`alter role `+db.Owner+` noreplication`)
	before := f.dump(db.SuperuserDSN)

	p := f.survey()
	f.wantLines(p.Refusals,
		"view public.everything uses column ringside_vnode of table public.users",
		"index public.users_ringside_vnode_name_idx uses column ringside_vnode",
		"constraint positive on table public.users uses column ringside_vnode",
		"index public.by_vnode uses function ringside.vnode(text)",
		"function public.place(text) uses RINGSIDE.vnode",
		"table ringside.salaries is in the schema ringside",
		"function ringside.admit(text) is in the schema ringside",
		"constraint audit_vnode_fkey on table public.audit uses column vnode of table ringside.owner",
		"constraint audit_vnode_fkey on table public.audit uses index ringside.owner_pkey",
		"the subscriber of the replication slot reports reads the publication ringside",
		"the role may not alter table public.items: let the dsn name the owner, "+db.Other,
		"the role may not drop the replication slot "+ownSlot,
		"a move of rows is not finished")
	if err := f.run(p); err == nil {
		t.Error("a plan with refusals was carried out")
	}
	f.wantDump(db.SuperuserDSN, before)
}

// An administrator has made the schema, the publication and the search_path for a role that has few rights, and
// reaches its database through a transaction pooler.
func TestWhatAnOperatorHasMadeForRingsideStays(t *testing.T) {
	db := owned(t, users+`; create table copies (id int, ringside_vnode int); select lo_from_bytea(70000, 'x')`)
	f := configure(t, "", db.DSN, db.DSN)
	f.exec(db.SuperuserDSN, fmt.Sprintf(`create schema ringside authorization %s;
revoke create on database %s from %[1]s;
grant select on users, copies to %[3]s; create publication ringside for table users;
alter role ringside in database %[2]s set search_path = public`, db.Owner, db.Name, db.Other))
	before := f.dump(db.SuperuserDSN)
	f.install()
	// As after a restore that has given the number of ringside's large object to one of the application.
	f.exec(db.DSN, `select lo_unlink(lo) from ringside.forwarding; update ringside.forwarding set lo = 70000`)

	pooled := realpgbouncer.Start(t, db.DSN, realpgbouncer.Options{Mode: realpgbouncer.Transaction}).DSN()
	f = configure(t, "", pooled, pooled)
	f.wantLines(f.uninstall().Left, "the schema ringside itself", "the publication ringside", "the search_path")
	f.wantDump(db.SuperuserDSN, before)
	if p := f.survey(); len(p.Places) > 0 || p.Err() != nil {
		t.Errorf("a second plan: %+v", p)
	}
}

// Invariant U2. This cluster's catalog shares its database, and so the schema, with a shard of another one.
func TestAnotherClustersIsLeft(t *testing.T) {
	addr, client := startRedis(t)
	db := owned(t, users)
	f := configure(t, addr, db.DSN, db.DSN)
	theirs, err := topology.Found(otherOne, nil, f.t.Shards, false)
	f.must(err)
	f.installShard("s1", db.DSN, theirs)
	f.exec(db.DSN, `select ringside.attach('users', 'id'); create publication ringside`,
		createSlot(cdc.ClusterSlotName(otherOne, "s1")))
	f.must(client.MSet(t.Context(), "rs:ring", "1 id="+otherOne+" as=c1 of=catalog", "rs:closed:s1", 3).Err())
	before := f.dump(db.SuperuserDSN)
	if p := f.survey(); len(p.Places) > 0 {
		t.Errorf("with an empty catalog: %+v", p)
	}

	f.installCatalog(db.DSN, f.t)
	f.wantLines(f.uninstall().Left, "belongs to cluster "+otherOne, "serves cluster "+otherOne)
	f.wantDump(db.SuperuserDSN, before)
	f.wantKeys(client, "rs:closed:s1", "rs:ring")
}

func TestAServerThatCannotBeReachedIsRefused(t *testing.T) {
	port, err := childproc.FreePort()
	db := owned(t, users)
	closed := fmt.Sprint("127.0.0.1:", port)
	f := configure(t, "", db.DSN, db.DSN)
	f.must(err)
	f.t, err = topology.Found(clusterID,
		[]topology.Cache{{Name: "c9", Addr: closed, Weight: 1, State: topology.Active}},
		append(f.t.Shards, topology.Shard{Name: "s9", DSN: "postgres://app@" + closed + "/app"}), false)
	f.must(err)
	f.installCatalog(db.DSN, f.t)
	f.wantLines(f.survey().Refusals, "list it under caches with its credentials", "with a dsn that has its password")

	dsn := "postgres://app:hunter2@" + closed + "/app"
	refusals := configure(t, "", dsn, dsn).survey().Refusals
	if f.wantLines(refusals, "the catalog"); strings.Contains(fmt.Sprint(refusals), "hunter2") {
		t.Errorf("the password is shown: %q", refusals)
	}
}

// Invariant U5, and a plan that is out of date.
func TestAnOpenTransactionHoldsUpOnlyTheUninstall(t *testing.T) {
	db := owned(t, users)
	f := configure(t, "", db.DSN, db.DSN)
	before := f.dump(db.SuperuserDSN)
	f.install()
	early := f.survey()
	f.exec(db.DSN, `select ringside.attach('users', 'id')`)
	if err := f.run(early); err == nil || !strings.Contains(err.Error(), "since the plan was made") {
		t.Fatalf("a plan that lacks steps: %v", err)
	}

	report, application := f.connect(db.DSN), f.connect(db.DSN)
	_, err := report.Exec(t.Context(), `begin; select from users`)
	f.must(err)
	impatient := &database{conn: f.connect(db.DSN)}
	if err := impatient.attempt(t.Context(), "users", `select`); !timedOut(err) {
		t.Fatalf("an attempt to lock the table: %v", err)
	}
	p, ended := f.survey(), make(chan error, 1)
	go func() { ended <- f.run(p) }()
	rig.Await(t, "the uninstall has its lock", func() (begun bool) {
		f.must(application.QueryRow(t.Context(), `select exists (select from pg_locks where locktype = 'advisory'
	and database = (select oid from pg_database where datname = current_database()))`).Scan(&begun))
		if len(ended) > 0 {
			t.Fatalf("it has not waited for the transaction: %v", <-ended)
		}
		return begun
	})
	f.exec(db.DSN, `select from users`)
	if err := f.run(p); err == nil || !strings.Contains(err.Error(), "another uninstall is at work") {
		t.Errorf("a second run at the same time: %v", err)
	}
	_, err = report.Exec(t.Context(), `commit`)
	f.must(err)
	f.must(<-ended)
	f.wantDump(db.SuperuserDSN, before)
}

// A shard that owns vnodes and has no rows is no obstacle. Of the home shard every table counts.
func TestRowsOnSeveralShards(t *testing.T) {
	const tables = `create table users (id bigint primary key); create table films (id int)`
	s1, s2 := owned(t, tables), owned(t, tables)
	f := configure(t, "", s1.DSN, s1.DSN, s2.DSN)
	sharded := topology.Table{Name: "public.users", Kind: topology.ShardedTable, Column: "id"}
	newer, err := topology.SetTables(f.t, sharded)
	f.must(err)
	f.installCatalog(s1.DSN, f.t) // as restored from a backup: only a shard knows that the table is sharded
	f.installShard("s1", s1.DSN, newer)
	f.exec(s2.DSN, `insert into films values (1)`)
	f.wantLines(f.survey().Whereabouts, "all rows are on shard s1")
	f.exec(s2.DSN, `insert into users values (1)`)
	f.wantLines(f.survey().Whereabouts, "all rows are on shard s2")
	f.exec(s1.DSN, `insert into films values (1)`)
	f.wantLines(f.survey().Refusals, "s1 (table public.films) and s2 (table public.users)")
}

func TestAsksFor(t *testing.T) {
	const start = `START_REPLICATION SLOT "ringside" LOGICAL 0/0 (proto_version '3', publication_names `
	for names, want := range map[string]bool{
		`'"ringside"')`: true, `'"a","ringside"')`: true, `'a, ringside', binary 'true')`: true,
		`'"ringside_reports"')`: false, `'"a"', origin 'ringside')`: false,
	} {
		if got := (slot{Stream: start + names}).asksFor("ringside"); got != want {
			t.Errorf("%s: %v", names, got)
		}
	}
}
