package guest

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringside/internal/rig"
)

// statementCount counts the statements that servers complete for the sessions of commands. It reads the replies, so
// several statements in one message count as several.
type statementCount struct {
	mu       sync.Mutex // guards sessions
	sessions []*countedSession
}

type countedSession struct {
	statements atomic.Int64
	ended      atomic.Bool
	// routine says that it has looked at the copies or for leftover indexes, as the sidecar does by itself.
	routine atomic.Bool
}

// during returns the statements of the sessions that begin while run runs.
func (n *statementCount) during(t *testing.T, run func()) (statements int64) {
	take := func() (sessions []*countedSession) {
		n.mu.Lock()
		defer n.mu.Unlock()
		sessions, n.sessions = n.sessions, nil
		return sessions
	}
	take()
	run()
	for _, s := range take() {
		rig.Await(t, "a session has ended", func() bool { return s.statements.Load() == 0 || s.ended.Load() })
		if !s.routine.Load() {
			statements += s.statements.Load()
		}
	}
	return statements
}

func (n *statementCount) tap() (toServer, toClient rig.Copier) {
	commands := []string{"ringside doctor", "ringside tables", "ringside check", "ringside mover"}
	s := &countedSession{}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.sessions = append(n.sessions, s)
	toServer = rig.Observe(func(sent []byte) error {
		if bytes.Contains(sent, []byte("ringside.reference_kind(")) ||
			bytes.Contains(sent, []byte("to_regprocedure('ringside.vnode(text)')")) {
			s.routine.Store(true)
		}
		return nil
	})
	return toServer, func(dst io.Writer, src io.Reader) error {
		defer s.ended.Store(true)
		src = io.TeeReader(src, dst)
		for counted := false; ; {
			var header [5]byte
			if _, err := io.ReadFull(src, header[:]); err != nil {
				return err
			}
			body := make([]byte, binary.BigEndian.Uint32(header[1:])-4)
			if _, err := io.ReadFull(src, body); err != nil {
				return err
			}
			if name, ok := bytes.CutPrefix(body, []byte("application_name\x00")); ok && header[0] == 'S' {
				counted = slices.Contains(commands, strings.TrimSuffix(string(name), "\x00"))
			} else if counted && header[0] == 'C' {
				s.statements.Add(1)
			}
		}
	}
}

// tableGroup is four tables: a plain sharded one, a sharded one with partitions, a sequence and a foreign key that
// lacks the shard key, a reference table, and a home table. All but the reference table have keyspaces.
const tableGroup = `create table acct_# (id int primary key);
create table ref_# (id int primary key);
create table item_# (id int not null, no serial, peer int references acct_#, kind int references ref_#, primary key (id, no))
	partition by range (no);
create table item_#_all partition of item_# default;
create table home_# (id int primary key);`

// countCommands returns how many statements each command sends to two shards with so many groups of tables.
func countCommands(t *testing.T, groups int) map[string]int64 {
	each := func(text string) (all []string) {
		for i := range groups {
			all = append(all, strings.ReplaceAll(text, "#", fmt.Sprint(i)))
		}
		return all
	}
	c := prepare(t, plan{shards: 2, config: "invalidation: off", schema: strings.Join(each(tableGroup), ""),
		keyspaces: slices.Concat(each(keyspace("a#", "a#:{id:int}", "acct_#")),
			each(keyspace("i#", "i#:{id:int}:{no:int}", "item_#", "shard_by: id")),
			each(keyspace("h#", "h#:{id:int}", "home_#", "sharded: false")))})
	var count statementCount
	for i, d := range c.databases {
		_, c.Plan.Shards[i].DSN = rig.RelayDSN(t, d.DSN, count.tap)
		d.hold("grant set on parameter session_replication_role to " + d.Owner + "; commit")()
	}
	c.Plan.Catalog, c.Plan.Shards[1].Keys = c.Plan.Shards[0].DSN, []string{"weight: 0"}
	c.databases[0].exec(strings.Join(each(`insert into acct_# values (1); insert into ref_# values (1);
		insert into item_# values (1, default, 1, 1); insert into home_# values (1);`), ""))
	a := c.first()
	a.MustStart()
	// This is what `table shard` leaves. That command works on one table after the other, for a second or so.
	c.exec(strings.Join(each(`
		select ringside.guard_table('acct_#', 'id'), ringside.guard_table('item_#', 'id'); commit;`), ""))
	a.MustRun(slices.Concat([]string{"table", "reference"}, each("ref_#"))...)
	rig.Must(t, rig.Poll(time.Duration(1+groups/25)*rig.Limit, func() error {
		time.Sleep(time.Duration(groups) * 40 * time.Millisecond) // the list is dear with many tables
		if list := a.MustRun("table", "list"); strings.Contains(list, "copying") {
			return fmt.Errorf("tables are being copied:\n%s", list)
		}
		return nil
	}))
	a.MustRun("shard", "weight", "s2", "1", "--wait")

	counts := map[string]int64{}
	measure := func(name string, run func() rig.Result, code int, parts ...string) {
		var r rig.Result
		begun := time.Now()
		counts[name] = count.during(t, func() { r = run() })
		t.Logf("%s on %d tables: %d statements, %v", name, 4*groups, counts[name], time.Since(begun))
		if r.Code != code || !rig.ContainsAll(r.Stdout+r.Stderr, parts...) {
			t.Fatalf("%s: want exit %d and %q: %.3000v", name, code, parts, r)
		}
	}
	last := fmt.Sprint(groups - 1)
	plan := func() rig.Result { return a.Run("move", "plan", "--json") }
	measure("doctor", func() rig.Result {
		return rig.Command{}.Run(t, a.Binary, "doctor", "--json", "--timeout", "1m", "-c", a.ConfigFile)
	}, 0, "item_"+last+" (other key to acct_"+last)
	measure("table shard --dry-run", func() rig.Result {
		return a.Run(slices.Concat([]string{"table", "shard", "--by", "id", "--dry-run"}, each("home_#"))...)
	}, 0, "add the triggers that refuse rows of other shards")
	measure("move plan that sequences refuse", plan, 1, "alter sequence public.item_"+last+"_no_seq")
	c.databases[1].exec(strings.Join(each(`alter sequence item_#_no_seq restart 1000000;`), ""))
	measure("move plan", plan, 0, "item_"+last+"_peer_fkey does not include the shard key")
	return counts
}

func TestStatementsOfCommandsDoNotGrowWithTheTables(t *testing.T) {
	t.Parallel()
	groups := rig.Size(3, 125)
	few := map[string]int64{}
	if !t.Run("few", func(t *testing.T) { few = countCommands(t, 1) }) {
		return
	}
	t.Run("many", func(t *testing.T) {
		for name, many := range countCommands(t, groups) {
			// One statement more for each group would fail. A search that times out on a busy machine adds a few.
			if few[name] == 0 || many > few[name]+int64(groups/2) {
				t.Errorf("%s sends %d statements for 4 tables, and %d for %d", name, few[name], many, 4*groups)
			}
		}
	})
}
