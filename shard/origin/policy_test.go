package origin

import "testing"

// A shard's copy of a home table is empty, so a policy that reads it would hide nothing.
func TestAPolicyThatReadsOtherShardsShowsNoRow(t *testing.T) {
	t.Parallel()
	f := newRowFixture(t, Config{}, "", []string{"r:{id:int} r"},
		`create table r (id bigint primary key)`, `insert into r values (1)`, `create table blocked (id bigint)`)
	f.exec(`select ringside.guard_table('r', 'id')`)
	f.exec(`create policy p on r using (id not in (table blocked))`)
	f.exec(`alter table r enable row level security, force row level security`)
	f.want(`GET r:1`, `{"id":1}`) // the only shard has all tables

	f.exec(`update ringside.owner set state = 'moved', moved_to = 's2' where vnode = ringside.vnode('2')`)
	f.wantProblems("r: the policy p")
	f.want(`GET r:1`, "BADROW the policy p")
	f.want(`DEL r:1`, "BADROW the policy p")

	f.exec(`alter policy p on r using (id < 5)`)
	f.wantProblems("r: may hide rows")
	f.want(`GET r:1`, `{"id":1}`)
}
