package cdc

import (
	"slices"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// awaitLeft waits until the sidecar follows and leaves out exactly these keyspaces.
func (b *bed) awaitLeft(f *Followers, names ...string) (state State) {
	b.t.Helper()
	rig.Await(b.t, "left are "+strings.Join(names, ", "), func() bool {
		state = b.awaitRole(f, Active)
		return len(state.Left) == len(names) && !slices.ContainsFunc(names, func(n string) bool { return state.Left[n] == "" })
	})
	return state
}

// Promise P9: with no sidecar to mend it, the publication lets migrations and the writes after them pass. It begins as
// the first release made it, with column lists.
func TestThePublicationBlocksNoMigration(t *testing.T) {
	t.Parallel()
	b, _ := ownedBed(t, rig.Postgres(t), "")
	b.script(`insert into users values (1, '', ''); insert into orders values ('a', 1, '');
create publication ringside for table users (id), orders (tenant, id), docs (id) with (publish_via_partition_root = true)`)
	var s sink
	f, stop := b.follow(quick(), &s)
	if state := b.awaitRole(f, Active); len(state.Problems()) > 0 {
		t.Errorf("problems: %+v", state.Problems())
	}
	stop()
	for _, migration := range []string{
		"alter table orders alter id type bigint",
		"alter table orders drop constraint orders_pkey, add primary key (tenant, id, item)",
		"alter table users replica identity full",
		"alter table users add column twice bigint generated always as (id * 2) stored",
	} {
		b.script(migration)
		b.script("update users set name = name || 'x'; update orders set item = item || 'x'")
	}
	f, _ = b.follow(quick(), &s)
	b.awaitLeft(f)
	b.probe(&s)
	if got, want := s.taken(), []string{"o/1/a a", "order:a:1 a", "user:1 1"}; !slices.Equal(got, want) {
		t.Errorf("handed out %q, want %q", got, want)
	}
	if got := s.flushes(); len(got) > 0 {
		t.Errorf("flushed %q, but nothing was missed", got)
	}
}

// PostgreSQL refuses to update a published table that has no usable replica identity. The table is taken out, also
// while the cache servers hold up the session, and is followed again after a flush once it has one.
func TestATableThatCannotBeUpdatedIsTakenOut(t *testing.T) {
	t.Parallel()
	server := rig.Postgres(t)
	cases := [][2]string{
		{"drop constraint docs_pkey", "add primary key (id)"},
		{"replica identity nothing", "replica identity default"},
		{"drop constraint docs_pkey, add primary key (id) deferrable", "drop constraint docs_pkey, add primary key (id)"},
	}
	if server.Version(t) >= 18 {
		cases = append(cases, [2]string{"replica identity full, add v text generated always as (body) virtual", "drop v"})
	}
	b, _ := ownedBed(t, server, "")
	b.script("insert into docs values ('" + docID + "', '')")
	var s sink
	f, _ := b.follow(quick(), &s)
	for _, c := range cases {
		b.awaitLeft(f)
		flushed, failed := len(s.flushes()), failures(t, f)
		s.setFail(func() error { return errEnded })
		b.script("update docs set body = 'before'")
		rig.Await(t, "the session is held up", func() bool { return failures(t, f) > failed })
		b.script("alter table docs " + c[0])
		rig.Await(t, "the table can be updated after: "+c[0], func() bool {
			_, err := b.sql.Exec(t.Context(), "update docs set body = 'after'")
			return err == nil
		})
		s.setFail(nil)
		if problems := b.awaitLeft(f, "doc").Problems(); len(problems) != 1 || !strings.Contains(problems[0].Cause, "alter table") {
			t.Errorf("%s: problems are %+v", c[0], problems)
		}
		b.script("alter table docs " + c[1])
		rig.Await(t, "the keyspace is flushed", func() bool { return slices.Contains(s.flushes()[flushed:], "doc") })
	}
}

// A value that is no UTF-8 concerns its own row only, where the server converts nothing. Where it cannot be converted,
// the server ends the stream at that position each time: then the slot is replaced.
func TestAValueThatIsNoUTF8(t *testing.T) {
	t.Parallel()
	for encoding, flushed := range map[string][]string{"SQL_ASCII": nil, "WIN1252": {""}} {
		t.Run(encoding, func(t *testing.T) {
			t.Parallel()
			b, _ := ownedBed(t, rig.Postgres(t), "ENCODING '"+encoding+"' LOCALE 'C' TEMPLATE template0")
			var s sink
			f, _ := b.follow(quick(), &s)
			b.awaitRole(f, Active)
			b.script(`insert into orders values (E'caf\201', 1, '')`)
			rig.Await(t, "what is to be flushed is", func() bool { return slices.Equal(s.flushes(), flushed) })
			b.probe(&s)
			if got := s.flushes(); !slices.Equal(got, flushed) {
				t.Errorf("flushed %q, want %q", got, flushed)
			}
		})
	}
}

// The user's own publication is left as it is, and every write passes beside it, ringside's too.
func TestBesideAPublicationForAllTables(t *testing.T) {
	t.Parallel()
	b, admin := ownedBed(t, rig.Postgres(t), "")
	admin.script("create publication theirs for all tables")
	var s sink
	f, _ := b.follow(quick(), &s)
	b.awaitLeft(f)
	b.script("alter table docs add column more int")
	b.awaitMigrated(&s, testKeyspaces(t), "doc")
	v, err := b.openSite().survey(t.Context(), nil)
	if err != nil || !slices.Equal(v.publication.others, []string{"theirs"}) {
		t.Errorf("to be warned of: %q, %v", v.publication.others, err)
	}
}
