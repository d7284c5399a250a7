package mover

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/pgcatalog"
	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/catalog"
)

func TestAPlanExpectsTheCopiesOfReferenceTables(t *testing.T) {
	child, parent := sketchTable(1, "child"), sketchTable(2, "parent")
	child.ForeignKeys = []*pgcatalog.ForeignKey{{Name: "k", ToOID: 2}}
	parent.HasGuard, parent.Guard = false, nil
	d := sketchShard(child, parent)
	for references, refused := range map[string]bool{"public.parent": false, "other.parent": true} {
		if got := unmovable(d.tables, nil, d.findings(nil, []string{references})); (got != nil) != refused {
			t.Errorf("with the reference table %s: %q", references, got)
		}
	}
}

// I12. Bills refer to loans without the shard key, by a key that is declared on one of their partitions.
func TestLinks(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newFixture(t, 0, `create table loans (id int primary key, who int not null);
create table bills (id int primary key, who int not null, loan int) partition by range (id);
create table bills_new partition of bills for values from (0) to (maxvalue);
create table bills_old partition of bills default;
alter table bills_new add constraint lent foreign key (loan) references loans on delete cascade`)
	m := r.mover("a", nil)
	for name := range r.dsn {
		for _, table := range []string{"loans", "bills"} {
			if err := m.ShardTable(t.Context(), name, table, "who"); err != nil {
				t.Fatal(err)
			}
		}
	}
	const key = `select min(i)::text from generate_series(1, 200) i where ringside.vnode(i::text) between $1 and $2`
	moves, stays := r.text("s1", key, 0, 2047), r.text("s1", key, 2048, 65535)
	vnodes, _ := Vnodes(0, 2047)
	r.exec("s1", fmt.Sprintf(`insert into loans select i, i from generate_series(1, 200) i;
insert into bills select i, i, i from generate_series(1, 200) i; insert into bills values (-1, %s, %s)`, moves, stays))
	pair := func(who, loan string) string { return fmt.Sprintf(`insert into bills values (999, %s, %s)`, who, loan) }
	const cure, named = `delete from bills where id = 999`, "public.bills (id)=(999) has shard key"
	const counts = `select (select count(*) from loans) || ' ' || count(*) from bills`

	for sql, refused := range map[string]bool{
		pair(moves, stays): true, pair(stays, moves): true, pair(moves, moves): false,
	} {
		r.exec("s1", sql)
		p, err := m.Plan(t.Context(), Request{Vnodes: vnodes, To: "s2"})
		said := strings.Join(p.Refused, "\n")
		if err != nil || (said != "") != refused || refused != strings.Contains(said, named) {
			t.Errorf("%s: %v, refused: %s", sql, err, said)
		}
		r.exec("s1", cure)
	}

	// moveWith writes a pair right after a step.
	moveWith := func(after shard.MoveStep, sql string) (id int64, stop func()) {
		m, writer, written := r.mover("a", nil), rig.Connect(t, r.dsn["s1"]), false
		m.after = func(step shard.MoveStep) (err error) {
			if step == after && !written {
				written = true
				_, err = writer.Exec(t.Context(), sql)
			}
			return err
		}
		return r.request("s1", "s2", vnodes, 1), r.start(m)
	}
	for after, sql := range map[shard.MoveStep]string{
		shard.MoveCompare: pair(stays, moves), shard.MoveHold: pair(moves, stays),
	} {
		id, stop := moveWith(after, sql)
		if p := r.await(id)[0]; p.State != catalog.PartFailed || !strings.Contains(p.Why, named) {
			t.Fatalf("after %v: %s: %+v", after, p.State, p.Progress)
		}
		stop()
		if here, there := r.text("s1", counts), r.text("s2", counts); here != "200 202" || there != "0 0" {
			t.Fatalf("after %v the shards have %s and %s rows", after, here, there)
		}
		r.exec("s1", cure)
	}

	id, _ := moveWith(shard.MoveGive, pair(stays, moves))
	r.awaitReason(id, named)
	const parents = `select count(*)::text from bills b join loans l on l.id = b.loan where b.id = 999`
	if got := r.text("s1", parents); got != "1" {
		t.Errorf("the bill has %s loans", got)
	}
	r.exec("s1", `update bills set loan = who where id = 999`)
	if p := r.await(id)[0]; p.State != catalog.PartDone {
		t.Fatalf("%s: %+v", p.State, p.Progress)
	}
	var loans, bills int
	for name := range r.dsn {
		var l, b int
		if _, err := fmt.Sscan(r.text(name, counts), &l, &b); err != nil || l == 0 {
			t.Errorf("%s has %d loans: %v", name, l, err)
		}
		loans, bills = loans+l, bills+b
	}
	if loans != 200 || bills != 202 {
		t.Errorf("%d loans and %d bills are left", loans, bills)
	}
}
