package cdc

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/shard/keyspace"
)

// I3: whenever changes may have been missed, the slot is replaced, which owes a flush.
func TestDecide(t *testing.T) {
	past := history{slot: "ringside_s1", system: "7000", timeline: 1}
	now := server{system: "7000", timeline: 1, flushed: 1000, database: "app"}
	good := slotInfo{plugin: "pgoutput", database: "app", walStatus: "reserved", safe: -1}
	slot := func(change func(*slotInfo)) *slotInfo {
		s := good
		change(&s)
		return &s
	}
	for _, c := range []struct {
		name string
		past history
		now  server
		slot *slotInfo
		seen LSN
		want plan
	}{
		{"the first time", history{}, now, nil, 0, create},
		{"made, but its maker died before he wrote it down", history{}, now, &good, 0, follow},
		{"as it was left", past, now, &good, 900, follow},
		{"somebody follows", past, now, slot(func(s *slotInfo) { s.active = true }), 0, standBy},
		{"somebody makes it", history{}, now, slot(func(s *slotInfo) { s.active, s.walStatus = true, "" }), 0, standBy},
		{"somebody follows on a new timeline, and has not written it down yet", past, server{"7000", 2, 1000, "app"}, slot(func(s *slotInfo) { s.active = true }), 0, standBy},
		{"it is gone", past, now, nil, 0, replace},
		{"it was invalidated", past, now, slot(func(s *slotInfo) { s.walStatus = "lost" }), 0, replace},
		{"it was invalidated before anything was written down", history{}, now, slot(func(s *slotInfo) { s.walStatus = "lost" }), 0, replace},
		{"it keeps too much, but all of it", past, now, slot(func(s *slotInfo) { s.walStatus = "unreserved" }), 0, follow},
		{"a standby was promoted", past, server{"7000", 2, 1000, "app"}, nil, 0, replace},
		{"a standby was promoted, and has a slot of that name", past, server{"7000", 2, 1000, "app"}, &good, 0, replace},
		{"the rows were restored elsewhere", past, server{"8000", 1, 1000, "app"}, nil, 0, replace},
		{"the disk was restored from before", past, now, &good, 1001, replace},
		{"the slot of another database", history{}, now, slot(func(s *slotInfo) { s.database = "other" }), 0, refuse},
		{"the slot of another database, in use", history{}, now, slot(func(s *slotInfo) { s.database, s.active = "other", true }), 0, refuse},
		{"another plugin", history{}, now, slot(func(s *slotInfo) { s.plugin = "wal2json" }), 0, refuse},
		{"a physical slot", history{}, now, slot(func(s *slotInfo) { s.plugin, s.database = "", "" }), 0, refuse},
		{"a temporary slot", history{}, now, slot(func(s *slotInfo) { s.temporary = true }), 0, refuse},
	} {
		got, why := decide(c.past, c.now, c.slot, c.seen)
		if got != c.want || (why == "") != (got == follow || got == create) {
			t.Errorf("%s: %d (%s), want %d", c.name, got, why, c.want)
		}
	}
}

func TestJudge(t *testing.T) {
	pg := func(code string) error { return fmt.Errorf("some step: %w", &pgconn.PgError{Code: code}) }
	for _, c := range []struct {
		err                error
		looking, following sort
	}{
		{pg("55006"), taken, taken},
		{pg("42710"), taken, taken},
		{pg("23505"), taken, taken},
		{pg("42704"), passing, broken},
		{pg("55000"), passing, broken},
		{pg("58P01"), passing, broken},
		{&malformedError{"x"}, broken, broken},
		{errors.Join(errors.New("x"), &malformedError{"x"}), broken, broken},
		{pg("42501"), setting, setting},
		{pg("53400"), setting, setting},
		{pg("53300"), setting, setting},
		{pg("28000"), setting, setting},
		{&settingError{what: "x"}, setting, setting},
		{pg("57P01"), passing, passing},
		{errEnded, passing, passing},
		{nil, passing, passing},
	} {
		if got, advice := judge(c.err, false); got != c.looking || got == setting && advice == "" && code(c.err) != "" {
			t.Errorf("%v: %d (%s), want %d", c.err, got, advice, c.looking)
		}
		if got, _ := judge(c.err, true); got != c.following {
			t.Errorf("%v in the stream: %d, want %d", c.err, got, c.following)
		}
	}
}

func TestSlotName(t *testing.T) {
	seen := map[string]string{}
	for _, shard := range []string{"s1", "s-1", "s.1", "s_1", strings.Repeat("a", 54), strings.Repeat("a", 55), strings.Repeat("a", 63), strings.Repeat("a", 62) + "b"} {
		name := SlotName(shard)
		if len(name) > 63 || strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789_") != "" {
			t.Errorf("%q is no name of a slot", name)
		}
		if other, twice := seen[name]; twice {
			t.Errorf("%s and %s share the slot %s", shard, other, name)
		}
		seen[name] = shard
	}
	if got := SlotName("s1"); got != "ringside_s1" {
		t.Errorf("the slot of s1 is %s", got)
	}
}

func TestDegraded(t *testing.T) {
	now := time.Now()
	const limit = 2 * time.Second
	for _, c := range []struct {
		name     string
		role     Role
		asOf     time.Time
		complete bool
		want     bool
	}{
		{"followed here", Active, now.Add(-limit), true, false},
		{"followed elsewhere", StandBy, now, true, false},
		{"it lags", StandBy, now.Add(-limit - 1), true, true},
		{"never heard of", Starting, time.Time{}, false, true},
		{"a flush is owed, or keyspaces are missing", Active, now, false, true},
		{"down, a moment ago all was well", Down, now, true, false},
		{"cannot be followed", Off, time.Time{}, false, false},
	} {
		if got := degraded(c.role, c.asOf, now, c.complete, limit); got != c.want {
			t.Errorf("%s: %v", c.name, got)
		}
	}
}

func TestConfig(t *testing.T) {
	if err := (Config{}).Validate(); err != nil {
		t.Error(err)
	}
	err := Config{Beat: time.Second, LagLimit: time.Second, BatchKeys: -1, CallTimeout: 1}.Validate()
	for _, want := range []string{"lag_limit", "batch_keys", "call_timeout"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v does not complain of %s", err, want)
		}
	}
}

// I2, with ids that have wrapped around.
func TestSnapshotSees(t *testing.T) {
	const epoch = 3 << 32
	for _, c := range []struct {
		text string
		xid  uint32
		want bool
	}{
		{"100:100:", 99, true},
		{"100:100:", 100, false},
		{"100:110:100,105", 100, false},
		{"100:110:100,105", 101, true},
		{"100:110:100,105", 105, false},
		{"100:110:100,105", 109, true},
		{"100:110:100,105", 110, false},
		{"100:110:105,100", 105, false},
		{fmt.Sprintf("%d:%d:%d", epoch+5, epoch+10, epoch+5), 5, false},
		{fmt.Sprintf("%d:%d:%d", epoch+5, epoch+10, epoch+5), 6, true},
		{fmt.Sprintf("%d:%d:%d", epoch+5, epoch+10, epoch+5), 1<<32 - 1, true},                  // of the epoch before
		{fmt.Sprintf("%d:%d:%d", epoch-5, epoch+10, epoch-5), 1<<32 - 5, false},                 // likewise, and running
		{fmt.Sprintf("%d:%d:", epoch-10, epoch-10), 3, false},                                   // of the epoch after
		{fmt.Sprintf("%d:%d:%d,%d", epoch-5, epoch+10, epoch-5, epoch+3), 3, false},             // running on both sides
		{fmt.Sprintf("%d:%d:%d,%d", epoch-5, epoch+10, epoch-5, epoch+3), 1<<32 - 4, true},      // between them
		{fmt.Sprintf("%d:%d:", uint64(1)<<31+3<<32, uint64(1)<<31+3<<32), 1, true},              // nearly 2^31 ago
		{fmt.Sprintf("%d:%d:", uint64(1)<<31+3<<32-5, uint64(1)<<31+3<<32), 1<<31 - 6, true},    // just before xmin
		{fmt.Sprintf("%d:%d:", uint64(1)<<31+3<<32-5, uint64(1)<<31+3<<32), 1<<31 + 500, false}, // later than the snapshot
	} {
		s, err := parseSnapshot(c.text)
		if err != nil {
			t.Fatal(err)
		}
		if got := s.sees(c.xid); got != c.want {
			t.Errorf("%s sees %d: %v", c.text, c.xid, got)
		}
	}
	for _, text := range []string{"", "1:2", "x:2:", "3:2:", "1:2:x", "1:2:3:4"} {
		if _, err := parseSnapshot(text); err == nil {
			t.Errorf("%q is a snapshot", text)
		}
	}
}

// I1 and I2: what is handed out when, and what may be acknowledged then.
func TestQueue(t *testing.T) {
	change := func(xid uint32, lsn LSN, keys ...string) item {
		it := item{xid: xid, gated: true, lsn: lsn}
		for _, k := range keys {
			it.keys = append(it.keys, Key{Text: []byte(k)})
		}
		return it
	}
	var q queue
	out := func(snap string, limit int) (batches [][]string, beat uint64) {
		t.Helper()
		s, err := parseSnapshot(snap)
		if err != nil {
			t.Fatal(err)
		}
		from := 0
		for more := true; more; {
			var b batch
			b, more = q.next(s, from, limit)
			var texts []string
			for _, k := range b.keys {
				texts = append(texts, string(k.Text))
			}
			batches, beat, from = append(batches, texts), max(beat, b.beat), b.to
			q.finish(b)
		}
		q.settle()
		return batches, beat
	}
	expect := func(step string, got [][]string, want [][]string, acked LSN, entries int) {
		t.Helper()
		if !reflect.DeepEqual(got, want) || q.acked != acked || len(q.entries) != entries {
			t.Errorf("%s: handed out %q, acknowledged %d, %d entries; want %q, %d, %d", step, got, q.acked, len(q.entries), want, acked, entries)
		}
	}

	q.add(item{lsn: 10})
	expect("an idle position needs no more", nil, nil, 10, 0)

	q.add(change(100, 20, "a", "b"))
	q.add(change(101, 30, "a", "c"))
	q.add(item{lsn: 40})
	got, _ := out("100:102:100", 10)
	expect("the second is visible, the first is not", got, [][]string{{"a", "c"}}, 10, 2)
	if q.held != 2+2 {
		t.Errorf("%d held, with two keys in one of two entries", q.held)
	}
	q.add(item{xid: 102, lsn: 50, beat: 7})
	got, beat := out("100:103:100", 10)
	expect("a heartbeat passes what is not visible", got, [][]string{nil}, 10, 2)
	if beat != 7 {
		t.Errorf("heartbeat %d", beat)
	}
	got, _ = out("103:103:", 10)
	expect("now it is", got, [][]string{{"a", "b"}}, 50, 0)
	if q.held != 0 {
		t.Errorf("%d held by nothing", q.held)
	}

	q.add(change(110, 0, "a", "b")) // pieces of one transaction
	q.add(change(110, 0, "c", "d"))
	got, _ = out("111:111:", 2)
	expect("pieces are handed out before the rest is there, in batches", got, [][]string{{"a", "b"}, {"c", "d"}}, 50, 0)
	q.add(change(110, 60, "e"))
	if !q.gated() {
		t.Error("needs no snapshot")
	}
	got, _ = out("111:111:", 2)
	expect("the last piece", got, [][]string{{"e"}}, 60, 0)

	for i := range 1000 { // a transaction that nobody sees for long, and others that are seen
		if i == 0 {
			q.add(change(200, 70, "slow"))
		}
		q.add(change(uint32(201+i), LSN(71+i), fmt.Sprint(i)))
		out("200:5000:200", 10)
	}
	if len(q.entries) != 2 || q.held != 3 || q.acked != 60 {
		t.Errorf("%d entries, %d held, acknowledged %d, with one transaction that is not visible", len(q.entries), q.held, q.acked)
	}
	out("5000:5000:", 10)
	if q.acked != 70+1000 || q.held != 0 {
		t.Errorf("acknowledged %d, %d held", q.acked, q.held)
	}
}

func TestAlterAndCovers(t *testing.T) {
	user := compile(t, keyspace.Spec{Name: "user", Pattern: "user:{id:int}", Table: "users"})
	mail := compile(t, keyspace.Spec{Name: "mail", Pattern: "mail:{address}", Table: "users"})
	order := compile(t, keyspace.Spec{Name: "order", Pattern: "o:{t}:{id:int}", ShardBy: "t", Table: "orders"})
	all := []*keyspace.Keyspace{user, mail, order}
	users, orders := tableName{"public", "users"}, tableName{"public", "orders"}
	good := func() survey {
		return survey{version: 150000,
			relations: map[string]relation{
				"users":  {oid: 1, name: users, kind: "r", persistence: "p", named: []string{"id"}},
				"orders": {oid: 2, name: orders, kind: "p", persistence: "p", named: []string{"id", "t"}},
			},
			publication: publication{exists: true, complete: true, tables: map[uint32]published{1: {name: users}, 2: {name: orders}}},
		}
	}
	const (
		addUsers   = `ALTER PUBLICATION ringside ADD TABLE ONLY "public"."users"`
		addOrders  = `ALTER PUBLICATION ringside ADD TABLE ONLY "public"."orders"`
		dropUsers  = `ALTER PUBLICATION ringside DROP TABLE ONLY "public"."users"`
		dropOrders = `ALTER PUBLICATION ringside DROP TABLE ONLY "public"."orders"`
		options    = `publish = 'insert, update, delete, truncate', publish_via_partition_root = true`
	)
	type names = []string
	for _, c := range []struct {
		name   string
		change func(*survey)
		steps  []step
		left   names
	}{
		{"as it should be", func(*survey) {}, nil, names{"mail"}},
		{"none", func(v *survey) { v.publication = publication{} }, []step{
			{cover, "CREATE PUBLICATION ringside WITH (" + options + ")", nil},
			{cover, addUsers, names{"user"}}, {cover, addOrders, names{"order"}},
		}, names{"mail", "order", "user"}},
		{"a table lacks", func(v *survey) { delete(v.publication.tables, 2) },
			[]step{{cover, addOrders, names{"order"}}}, names{"mail", "order"}},
		{"a table too many", func(v *survey) { v.publication.tables[9] = published{name: tableName{"a", "b"}} },
			[]step{{relax, `ALTER PUBLICATION ringside DROP TABLE ONLY "a"."b"`, nil}}, names{"mail"}},
		{"a column lacks", func(v *survey) { v.publication.tables[2] = published{name: orders, columns: names{"id"}} },
			[]step{{relax, dropOrders + "; " + addOrders, names{"order"}}}, names{"mail", "order"}},
		{"a column list", func(v *survey) { v.publication.tables[1] = published{name: users, columns: names{"id"}} },
			[]step{{relax, dropUsers + "; " + addUsers, nil}}, names{"mail"}},
		{"a row filter", func(v *survey) { v.publication.tables[1] = published{name: users, filtered: true} },
			[]step{{relax, dropUsers + "; " + addUsers, names{"user"}}}, names{"mail", "user"}},
		{"no truncates", func(v *survey) { v.publication.complete = false },
			[]step{{cover, "ALTER PUBLICATION ringside SET (" + options + ")", names{"user", "order"}}}, names{"mail", "order", "user"}},
		{"for all tables", func(v *survey) { v.publication = publication{exists: true, complete: true, allTables: true} },
			nil, names{"mail"}},
		{"made before 18", func(v *survey) { v.version = 180000 },
			[]step{{unblock, "ALTER PUBLICATION ringside SET (publish_generated_columns = stored)", nil}}, names{"mail"}},
		{"what blocks writes goes first", func(v *survey) {
			delete(v.publication.tables, 1)
			v.relations["orders"] = relation{oid: 2, name: orders, kind: "r", persistence: "p", keyless: true}
		}, []step{{unblock, dropOrders, nil}, {cover, addUsers, names{"user"}}}, names{"mail", "order", "user"}},
		{"a virtual column in the identity", func(v *survey) {
			r := v.relations["orders"]
			r.full, r.virtual = true, names{"v"}
			v.relations["orders"] = r
		}, []step{{unblock, dropOrders, nil}}, names{"mail", "order"}},
		{"a generated key that is not sent", func(v *survey) {
			r := v.relations["orders"]
			r.unsent = names{"t"}
			v.relations["orders"] = r
		}, []step{{relax, dropOrders, nil}}, names{"mail", "order"}},
	} {
		v := good()
		c.change(&v)
		if steps := v.steps(all); !reflect.DeepEqual(steps, c.steps) {
			t.Errorf("%s: %v, want %v", c.name, steps, c.steps)
		}
		var left []string
		covers := v.covers(all)
		for name := range covers.left {
			left = append(left, name)
		}
		slices.Sort(left)
		bound := 0
		for _, keyspaces := range covers.byName {
			bound += len(keyspaces)
		}
		if !slices.Equal(left, c.left) || bound != len(all)-len(left) {
			t.Errorf("%s: left are %q, want %q; %d bound", c.name, left, c.left, bound)
		}
	}
}

func TestWhyASlotWasLost(t *testing.T) {
	for reason, want := range map[string]string{
		"": "max_slot_wal_keep_size", "wal_removed": "max_slot_wal_keep_size",
		"idle_timeout": "idle_replication_slot_timeout", "rows_removed": "rows_removed",
	} {
		slot := &slotInfo{plugin: outputPlugin, walStatus: "lost", invalidated: reason}
		if p, why := decide(history{}, server{}, slot, 0); p != replace || !strings.Contains(why, want) {
			t.Errorf("%q: %d, %s", reason, p, why)
		}
	}
}

func TestHindrance(t *testing.T) {
	for _, c := range []struct {
		version int
		seen    sight
		want    string
	}{
		{150000, sight{walLevel: "logical"}, "<nil>"},
		{140012, sight{walLevel: "logical"}, "PostgreSQL 14"},
		{180000, sight{walLevel: "replica"}, "wal_level"},
		{150000, sight{walLevel: "logical", slot: &slotInfo{plugin: outputPlugin, database: "b", active: true}}, `database "b"`},
	} {
		if got := fmt.Sprint(hindrance(c.version, "ringside_s1", c.seen)); !strings.Contains(got, c.want) {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

func TestRecurrence(t *testing.T) {
	var r recurrence
	bad, shutdown := &pgconn.PgError{Code: "22P05"}, &pgconn.PgError{Code: "57P01"}
	for i, c := range []struct {
		err  error
		at   LSN
		want bool
	}{
		{bad, 1, false}, {bad, 1, false}, {bad, 2, false}, {shutdown, 2, false}, {errEnded, 2, false}, {bad, 2, false}, {bad, 2, true},
	} {
		if got := r.note(c.err, c.at); got != c.want {
			t.Errorf("error %d: %v", i, got)
		}
	}
}
