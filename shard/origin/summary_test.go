package origin

import (
	"errors"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/keyspace"
)

// summarized says which vnodes the summary does not vouch for; "<null>": it is void.
const summarized = `select case when plain is not null then array(select n from generate_series(0, 65535) n where get_bit(plain, n) = 0)::text end
from (select ` + plainVnodes + ` as plain offset 0) s`

func (f *fixture) wantSummary(when, want string) {
	f.t.Helper()
	if got := f.text(summarized); got != want {
		f.t.Errorf("%s: the summary leaves out %.200s, want %s", when, got, want)
	}
	const follows = `select (sha256(bit_send(plain)) = digest)::text from ringside.owner_summary, ringside.owner_digest`
	if want != "<null>" && f.text(follows) != "true" {
		f.t.Errorf("%s: the digest is not that of the summary", when)
	}
}

// wantLoaded loads two rows together, of which the first is refused with want, if that is not nil.
func (f *fixture) wantLoaded(keys []keyspace.Key, when string, want error) {
	f.t.Helper()
	rows, _, err := f.Load(f.t.Context(), "s1", keys[0].Keyspace, keys)
	if err != nil || !errors.Is(rows[0].Err, want) || rows[0].Found != (want == nil) || !rows[1].Found {
		f.t.Fatalf("%s: got %+v, %v; want %v for the first row", when, rows, err, want)
	}
}

// Guards P3, P4: the summary has exactly the vnodes that are plainly owned, and counts no longer than the owners stay as they are, however they are changed.
func TestTheSummaryIsVoidedByEveryChangeOfOwners(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	f.wantSummary("installed", "{}")
	for _, c := range []struct{ change, want string }{
		{`update ringside.owner set state = 'frozen' where vnode = 0`, "{0}"},
		{`update ringside.owner set overrides = true where vnode = 63`, "{0,63}"},
		{`update ringside.owner set move_id = 1 where vnode = 64`, "{0,63,64}"},
		{`delete from ringside.owner where vnode = 65535`, "{0,63,64,65535}"},
		{`insert into ringside.owner (vnode, state, epoch) values (65535, 'owned', 7)`, "{0,63,64}"},
		// As a mover has it, to keep the triggers of others from firing.
		{`begin; set local session_replication_role = replica; update ringside.owner set state = 'moved' where vnode = 4711; commit`, "{0,63,64,4711}"},
	} {
		f.exec(c.change)
		f.wantSummary(c.change, "<null>")
		f.exec(summarizeSQL)
		f.wantSummary(c.change+", summarized", c.want)
	}
	f.exec(`truncate ringside.owner`)
	f.wantSummary("truncated", "<null>")
}

// Guards P3: a summary that is made while a change is under way waits for nobody, and is void from that one's commit on.
func TestASummaryDoesNotStrikeOutWhatItHasNotSeen(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	mover := rig.Connect(t, f.dsn)
	if _, err := mover.Exec(t.Context(), `begin; update ringside.owner set state = 'moved' where vnode = 1`); err != nil {
		t.Fatal(err)
	}
	f.setOwner(2, "moved")
	f.exec(summarizeSQL)
	f.wantSummary("before the commit", "{2}")
	if _, err := mover.Exec(t.Context(), `commit`); err != nil {
		t.Fatal(err)
	}
	f.wantSummary("after it", "<null>")
}

// Guards P4: the vnodes of a part count by the part's present state, and only while the summary does.
func TestASharesMovingVnodesGoByTheSummary(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	f.exec(`insert into ringside.part (id, side, state, peer) select n, 'source', 'owned', 's2' from generate_series(1, 2) n;
update ringside.owner set move_id = 1 + vnode % 2 where vnode in (0, 63, 64, 65535);` + summarizeSQL)
	const (
		all, even = "11", "10"
		lose      = `delete from ringside.owner where vnode = 64;`
	)
	session := rig.Connect(t, f.dsn)
	for _, c := range []struct {
		change, share string
		serves        bool
	}{
		{`update ringside.part set state = 'frozen'`, all, true},
		{`update ringside.part set state = 'closed' where id = 2`, all, false},
		{`update ringside.part set state = 'closed' where id = 2`, even, true},
		{`update ringside.part set state = 'moved' where id = 1`, even, false},
		{`update ringside.part set state = 'incoming'`, all, false},
		{lose, all, false},
		{lose + summarizeSQL, all, false},
		{lose + `delete from ringside.owner_changed`, all, true}, // so no vnode was looked up
	} {
		_, err := session.Exec(t.Context(), `begin; `+c.change+
			`; select ringside.serves_share(repeat('`+c.share+`', 32768)::varbit, '{}', '{}', false)`)
		if (err == nil) != c.serves || (err != nil && code(err) != "RS002") {
			t.Errorf("%s, share %s: got %v", c.change, c.share, err)
		}
		_, err = session.Exec(t.Context(), `rollback`)
		rig.Must(t, err)
	}
}

// Loads of many rows go by the summary, do without it where it is void, and have it made anew.
func TestLoadsGoByTheSummaryAndRenewIt(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{}, usersTable, `insert into users values (1, 'a'), (2, 'b')`)
	ks := users(t)
	keys := []keyspace.Key{key(t, ks, "user:1"), key(t, ks, "user:2")}
	f.exec(`begin; delete from ringside.owner; delete from ringside.owner_changed; commit`)
	f.wantLoaded(keys, "by the summary alone", nil)

	f.exec(`insert into ringside.owner (vnode, state, epoch) select n, 'owned', 7 from generate_series(1, 65535) n`)
	f.wantLoaded(keys, "void", nil)
	rig.Await(t, "it is made anew", func() bool { return f.text(summarized) == "{0}" })

	f.setOwner(keys[0].ShardVnode, "moved")
	f.wantLoaded(keys, "void, and moved", shard.ErrNotOwner)
	f.exec(summarizeSQL)
	f.wantLoaded(keys, "moved", shard.ErrNotOwner)
}

// Those that look at overrides have no use for it, but may be all that there are: the notes of changes must not pile up.
func TestLoadsByKeyRenewTheSummaryToo(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{}, usersTable)
	f.pools["s1"].keyed.Store(true)
	f.setOwner(0, "moved")
	ks := users(t)
	if _, _, err := f.Load(t.Context(), "s1", ks, []keyspace.Key{key(t, ks, "user:1"), key(t, ks, "user:2")}); err != nil {
		t.Fatal(err)
	}
	rig.Await(t, "it is made anew", func() bool { return f.text(summarized) == "{0}" })
}

func TestASummaryIsDueOnceInAWhile(t *testing.T) {
	var s summary
	start := time.Now()
	for i, c := range []struct {
		wanted bool
		after  time.Duration
		due    bool
	}{{false, 0, false}, {true, 0, true}, {true, summaryPause - 1, false}, {true, summaryPause, true}, {false, 3 * summaryPause, false}} {
		s.heard(c.wanted)
		if due := s.due(start.Add(c.after)); due != c.due {
			t.Errorf("%d: %+v: due is %v", i, c, due)
		}
	}
}
