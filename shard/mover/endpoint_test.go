package mover

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
	"ringside/ring"
	"ringside/shard"
	"ringside/shard/catalog"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
)

func (r *fixture) needs(name string, users ...string) []origin.EndpointNeed {
	r.t.Helper()
	needs, err := r.fleet.EndpointNeeds(r.t.Context(), name, users, []*keyspace.Keyspace{r.ks, r.ks})
	if err != nil {
		r.t.Fatal(err)
	}
	return needs
}

// supply does to a shard what a sidecar with the SQL endpoint does.
func (r *fixture) supply(name string, users ...string) {
	r.t.Helper()
	rig.Await(r.t, "the endpoint's needs are supplied", func() bool { // autovacuum may be in the way
		needs := r.needs(name, users...)
		err := errors.Join(r.mover("supplier", nil).Supply(r.t.Context(), name, needs)...)
		if err != nil && !errors.Is(err, errTableInUse) {
			r.t.Fatal(err)
		}
		return len(needs) == 0
	})
}

// endpointTransaction is a session of the SQL endpoint that has run sql.
func (r *fixture) endpointTransaction(name, sql string) *pgx.Conn {
	r.t.Helper()
	conn := rig.Connect(r.t, r.dsn[name])
	if _, err := conn.Exec(r.t.Context(), `set ringside.endpoint = on; `+sql); err != nil {
		r.t.Fatal(err)
	}
	return conn
}

// ownedRig has shards whose role is no superuser, so that it cannot keep triggers from firing.
func ownedRig(t *testing.T, rows int, more ...string) (*fixture, realpg.Owned) {
	server := rig.Postgres(t)
	one, two := server.OwnedDatabase(t, realpg.OwnedOptions{}), server.OwnedDatabase(t, realpg.OwnedOptions{})
	return fixtureAt(t, rows, one.DSN, two.DSN, server.Database(t), more...), one
}

// The pair of schemas 14 to 16 guards as it did, until a sidecar replaces it.
func TestTheGuardsOfAnEarlierSchemaAreRenewed(t *testing.T) {
	t.Parallel()
	r, _ := ownedRig(t, 2)
	r.supply("s2") // which owns no row
	conn := rig.Connect(t, r.dsn["s2"])
	_, err := conn.Exec(t.Context(), `do $$
declare
	arguments text := substring(pg_get_triggerdef((select oid from pg_trigger
		where tgrelid = 'counters'::regclass and tgname = 'ringside_guard')) from 'EXECUTE FUNCTION .*');
begin
	drop trigger ringside_guard_deferred on counters;
	execute $x$create or replace trigger ringside_guard after insert or update or delete on counters for each row
		when (current_setting('ringside.mover', true) is distinct from 'on'
			and current_setting('ringside.endpoint', true) is null) $x$ || arguments;
	execute $x$create constraint trigger ringside_guard_deferred after insert or update or delete on counters
		initially deferred for each row when (current_setting('ringside.endpoint', true) is not null
			and current_setting('ringside.loading', true) is distinct from 'counters'::regclass::oid::text) $x$ || arguments;
	alter table counters enable always trigger ringside_guard, enable always trigger ringside_guard_deferred;
end $$`)
	rig.Must(t, err)
	endpoint := r.endpointTransaction("s2", "select")
	for _, wantNeeds := range []int{1, 0} {
		if needs := r.needs("s2"); len(needs) != wantNeeds {
			t.Fatalf("the shard needs %+v, want %d things", needs, wantNeeds)
		}
		for _, session := range []*pgx.Conn{conn, endpoint} {
			if _, err := session.Exec(t.Context(), `insert into counters (id) values (1)`); code(err) != "RS002" {
				t.Errorf("a row of another shard: got %v, want RS002", err)
			}
		}
		r.supply("s2")
	}
}

// Promise P4: open transactions of the SQL endpoint without a fence hold up no change of the ring and no cut-over, nor
// the parts after those whose rows they lock.
func TestOpenEndpointTransactionsHoldUpNoMove(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	const rows, parts = 40, partsAtOnce + 1
	r, _ := ownedRig(t, rows)
	r.supply("s1")
	r.supply("s2")
	var vnodes []uint16 // part n moves the row n
	for id := 1; id <= parts; id++ {
		vnodes = append(vnodes, ring.Vnode(fmt.Append(nil, id)))
	}
	const update = `begin; update counters set n = n + 1 where id `
	doomed := r.endpointTransaction("s1", update+fmt.Sprint("< ", parts))
	early := r.endpointTransaction("s1", update+fmt.Sprint("= ", parts))
	stays := r.endpointTransaction("s1", update+fmt.Sprint("= ", rows))
	reader := r.endpointTransaction("s1", `begin isolation level repeatable read; `+origin.ServesAllSQL+`; table counters`)
	r.endpointTransaction("s2", `begin isolation level serializable; table counters`)

	r.unkept.Store(true)
	for _, phase := range []shard.Phase{shard.Done - 2, shard.Done - 1, shard.Done} {
		if _, err := r.fleet.Advance(t.Context(), "s1", shard.View{Epoch: 8, Phase: phase}, []byte("topology")); err != nil {
			t.Fatalf("phase %v of a change of the ring: %v", phase, err)
		}
	}
	r.mu.Lock()
	r.ring.Epoch = 8
	r.mu.Unlock()
	r.unkept.Store(false)

	m := r.mover("a", nil)
	watcher := rig.Connect(t, r.dsn["s2"])
	m.after = func(step shard.MoveStep) error {
		if step != shard.MoveCompare || early.PgConn().TxStatus() == 'I' { // one part compares at a time
			return nil
		}
		tag, err := watcher.Exec(t.Context(), `select from counters where id = $1`, parts)
		if tag.RowsAffected() > 0 { // the row was copied and compared without the change, so that must be noted
			_, err = early.Exec(t.Context(), `commit`)
		}
		if err != nil {
			t.Errorf("a commit during the capture: %v", err)
		}
		return nil
	}
	r.start(m)
	id := r.request("s1", "s2", vnodes, parts)
	holder := fmt.Sprintf("an open transaction on shard s1 is in the way (process %d", doomed.PgConn().PID())
	rig.Await(r.t, "the last part is done, and the others name the transaction that they wait for", func() bool {
		all, err := r.journal.Parts(t.Context(), parts, 0)
		return err == nil && len(all) == parts && !slices.ContainsFunc(all, func(p catalog.Part) bool {
			if p.State.Ended() {
				return false
			}
			return p.Step != shard.MoveClean.String() || !strings.Contains(p.Why, holder)
		}) && slices.ContainsFunc(all, func(p catalog.Part) bool { return p.State == catalog.PartDone })
	})

	if _, err := stays.Exec(t.Context(), `commit`); err != nil {
		t.Errorf("the commit of a row that has stayed: %v", err)
	}
	if _, err := doomed.Exec(t.Context(), `commit`); code(err) != "RS002" {
		t.Errorf("the commit of rows that have moved: %v", err)
	}
	for _, p := range r.await(id) {
		if p.State != catalog.PartDone {
			t.Errorf("%+v", p.Progress)
		}
	}
	var seen int
	err := reader.QueryRow(t.Context(), `select count(*) from counters, ringside.serves_all()`).Scan(&seen)
	if err != nil || seen != rows {
		t.Errorf("the old snapshot has %d rows: %v", seen, err)
	}
	if got := r.text("s2", `select string_agg(n::text, '' order by id) from counters`); got != "0001" {
		t.Errorf("the counters that have moved are %s, want only the last one incremented", got)
	}
	r.check()
}

func TestSupplyingTheEndpoint(t *testing.T) {
	t.Parallel()
	r, db := ownedRig(t, 1, `create table later (id int primary key)`)
	super := rig.Connect(t, db.SuperuserDSN)
	group := db.Other + "_group"
	if _, err := super.Exec(t.Context(), fmt.Sprintf(`create role %s role %s; alter role %[2]s noinherit`, group, db.Other)); err != nil {
		t.Fatal(err)
	}
	m := r.mover("a", nil)

	// A transaction that lasts is named, and not queued behind.
	writer := r.endpointTransaction("s1", `begin; update counters set n = 1`)
	needs := r.needs("s1", db.Other, "no such role")
	for i, err := range m.Supply(t.Context(), "s1", needs) {
		blocked := strings.HasSuffix(needs[i].What, "public.counters")
		if blocked && !strings.Contains(fmt.Sprint(err), fmt.Sprint("in use by process ", writer.PgConn().PID())) {
			t.Errorf("%s: %v", needs[i].What, err)
		}
	}
	if _, err := writer.Exec(t.Context(), `commit`); err != nil {
		t.Fatal(err)
	}
	r.supply("s1", db.Other)
	if _, err := rig.Connect(t, db.OtherDSN).Exec(t.Context(),
		origin.ServesAllSQL+`; set role `+group+`; `+origin.ServesAllSQL); err != nil {
		t.Errorf("the user, and a role that it may assume: %v", err)
	}
	if r.text("s1", `select has_schema_privilege('public', 'ringside', 'usage')::text`) != "false" {
		t.Error("every role may use the schema")
	}

	// A table that is sharded later has the pair at once. The triggers are not the application's.
	if err := m.ShardTable(t.Context(), "s1", "later", "id"); err != nil {
		t.Fatal(err)
	}
	if needs := r.needs("s1", db.Other); len(needs) > 0 {
		t.Errorf("after table shard: %+v", needs)
	}
	tables, err := describe(t.Context(), r.sql["s1"])
	if err != nil || len(tables) != 2 || slices.ContainsFunc(tables, func(t table) bool { return !t.def.Guard.Complete || t.muted() }) {
		t.Errorf("%+v, %v", tables, err)
	}

	// Only the guard counts for the stamps.
	s := &side{conn: r.sql["s1"]}
	for trigger, want := range map[string]string{
		"ringside_report_" + origin.ReporterOf(r.ks).ID: "", "ringside_guard_deferred": "counters",
	} {
		before, err1 := s.stamps(t.Context())
		r.exec("s1", `alter table counters disable trigger `+trigger)
		r.supply("s1")
		after, err2 := s.stamps(t.Context())
		if got := before.changed(after); got != want || err1 != nil || err2 != nil {
			t.Errorf("after %s was disabled and repaired %q has changed, want %q: %v, %v", trigger, got, want, err1, err2)
		}
	}

	// Detaching leaves the keyspace's triggers, and a table that is made anew gets them again.
	if err := m.DetachTable(t.Context(), "s1", "counters"); err != nil {
		t.Fatal(err)
	}
	const others = `select count(*)::text from pg_trigger where tgrelid = 'counters'::regclass and not ` + shard.ReportTriggerSQL
	if needs := r.needs("s1"); len(needs) > 0 || r.text("s1", others) != "0" {
		t.Errorf("after detach: %s other triggers, and needs %+v", r.text("s1", others), needs)
	}
	_, err = super.Exec(t.Context(), fmt.Sprintf(`drop table counters; %s; alter table counters owner to %s;
alter schema ringside owner to postgres; grant usage on schema ringside to %[3]s;
revoke usage on schema ringside from %[2]s`, countersTable, db.Other, db.Owner))
	if err != nil {
		t.Fatal(err)
	}
	var cures []string
	for _, need := range r.needs("s1", db.Other) {
		cures = append(cures, need.Cure)
	}
	if want := []string{
		fmt.Sprintf(`run "grant usage on schema ringside to %s" there, as the owner of that schema`, db.Other),
		fmt.Sprintf(`run "grant %s to %s" there as an administrator`, db.Other, db.Owner),
	}; !slices.Equal(cures, want) {
		t.Errorf("the cures are %q, want %q", cures, want)
	}
}

func TestPartsThatWereSetAsideTakeTurns(t *testing.T) {
	parts := []catalog.Part{{ID: 1}, {ID: 2}, {ID: 3}, {ID: 4}}
	aside := asideParts{{job: &job{spec: parts[2]}}, {job: &job{spec: parts[0]}}}
	var order []int64
	for _, p := range aside.last(parts) {
		order = append(order, p.ID)
	}
	if !slices.Equal(order, []int64{2, 4, 3, 1}) || aside.take(2) != nil || aside.take(3).spec.ID != 3 || len(aside) != 1 {
		t.Errorf("the order is %v, and %v are left", order, aside.ids())
	}
}
