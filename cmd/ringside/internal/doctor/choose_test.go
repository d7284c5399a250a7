package doctor

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"ringside/internal/pgcatalog"
	"ringside/sidecar/admin"
	"ringside/sidecar/topology"
)

// tracker has two keys. The schema suggests project_id, which more tables have.
const tracker = `
	projects: id
	issues: id project_id author_id label
	wikis: id project_id
	boards: id project_id
	news: id project_id?
	notes: id author_id
	labels: id
	counters: id
	log: id`

// recorded returns the facts of a sidecar that runs, and has recorded forms with so many calls.
func recorded(t *testing.T, tables string, calls map[string]uint64) *facts {
	f := oneShard(t, sketch(tables))
	defs := f.databases[0].defs
	defs.Code = &pgcatalog.Snapshot{}
	for _, table := range defs.Tables {
		r := pgcatalog.Relation{OID: table.OID, Schema: table.Schema, Name: table.Name, Kind: table.Kind}
		for _, c := range table.Columns {
			r.Columns = append(r.Columns, pgcatalog.Column{Name: c.Name, Type: c.Base})
		}
		defs.Code.Relations = append(defs.Code.Relations, r)
	}
	f.machine.running = true
	for text, n := range calls {
		r := &f.machine.record
		r.Calls, r.Queries = r.Calls+n, r.Queries+n
		r.Forms = append(r.Forms, admin.StatementForm{Text: text, SearchPath: []string{"public"}, Calls: n})
	}
	return f
}

func proposed(f *facts) *Proposal { return f.propose(&f.databases[0], f.layout(&f.databases[0])) }

// weigh gives tables their bytes, and takes the statistics away.
func weigh(f *facts, bytes map[string]float64) {
	db := &f.databases[0]
	db.values, db.contents.bytes = nil, map[uint32]float64{}
	for name, n := range bytes {
		db.contents.bytes[db.defs.Find(name).OID] = n
	}
}

func TestTheRecordedStatementsChooseTheLayout(t *testing.T) {
	const byProject = "[{boards project_id} {issues project_id} {wikis project_id}]"
	for _, c := range []struct {
		name  string
		calls map[string]uint64
		want  string // the sharded and the reference tables, whether that relieves, and what is left out
	}{
		{"the key that they name", map[string]uint64{
			"select * from issues where author_id = $1": 80, "select * from notes where author_id = $1": 20,
		}, "[{issues author_id} {notes author_id}] [] true []"},
		{"a table that is read without its key stays home", map[string]uint64{
			"select * from issues where project_id = $1": 80, "select count(*) from wikis": 20,
		}, "[{boards project_id} {issues project_id}] [] true [{news its project_id allows NULL} " +
			"{wikis the recorded statements cost less without sharding it}]"},
		{"tables that are joined together are copied together, unless they are mostly written", map[string]uint64{
			"select * from issues i, labels l, projects p where project_id = $1 and l.id = label and p.id = project_id": 400,
			"select * from issues i, counters c where project_id = $1 and c.id = label":                                 1,
			"update counters set id = $1": 100,
		}, byProject + " [labels projects] true [{news its project_id allows NULL}]"},
		{"a table that is often written is not copied", map[string]uint64{
			"select * from issues where project_id = $1":                                300,
			"select * from issues i, counters c where project_id = $1 and c.id = label": 80,
			"update counters set id = $1":                                               20,
		}, byProject + " [] true [{news its project_id allows NULL}]"},
		{"no key helps", map[string]uint64{"select * from issues where id = $1": 50, "select * from log": 50},
			byProject + " [] false [{news its project_id allows NULL}]"},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := proposed(recorded(t, tracker, c.calls))
			if got := fmt.Sprint(p.Sharded, p.Reference, p.Rehearsal.Relieves, p.LeftOut); got != c.want {
				t.Errorf("got  %s\nwant %s\n%+v", got, c.want, p.Rehearsal)
			}
		})
	}
}

func TestTheProposalSaysWhatItCannotTell(t *testing.T) {
	for want, change := range map[string]func(*facts){
		"No rehearsal: no sidecar runs":             func(f *facts) { f.machine.running = false },
		"No rehearsal: no statements are recorded":  func(f *facts) { f.machine.record = record{} },
		"has not given its statements: no route":    func(f *facts) { f.machine.record.err = errors.New("no route") },
		"THIS WOULD NOT RELIEVE THE HOME SHARD":     func(*facts) {},
		"ANALYZE may change the proposal: issues.":  func(f *facts) { weigh(f, map[string]float64{"issues": 100}) },
		"log (it has no column with the shard key)": func(f *facts) { weigh(f, map[string]float64{"log": 100}) },
	} {
		f := recorded(t, tracker, map[string]uint64{"select * from issues where id = $1": 1})
		change(f)
		var text page
		if text.proposal(proposed(f)); !strings.Contains(strings.Join(strings.Fields(text.String()), " "), want) {
			t.Errorf("%q is missing:\n%s", want, &text)
		}
	}
}

func TestWithoutStatisticsTheLargerTablesAreSharded(t *testing.T) {
	const tables = "a: id kind_id\nb: id kind_id\norders: order_id\nitems: id order_id>orders"
	for name, more := range map[string]string{"as many": "", "more": "\nc: id kind_id"} {
		f := oneShard(t, sketch(tables+more))
		weigh(f, map[string]float64{"orders": 1 << 16, "items": 1 << 17})
		if got := fmt.Sprint(proposed(f).Sharded); got != "[{items order_id} {orders order_id}]" {
			t.Errorf("beside %s empty tables: %s", name, got)
		}
	}
}

func TestNothingIsProposedForPlacedTables(t *testing.T) {
	f := oneShard(t, sketch(tracker))
	place := func(name, column string) {
		record := topology.Table{Name: "public." + name, Kind: topology.ShardedTable, Column: column, Guarded: true}
		next, err := topology.SetTables(f.topology, record)
		if err != nil {
			t.Fatal(err)
		}
		f.topology, f.databases[0].defs.Find(name).HasGuard = next, true
	}
	place("issues", "author_id")
	if p := proposed(f); fmt.Sprint(p.Placed, p.Sharded) != "[issues] [{notes author_id}]" || len(p.Commands) != 1 {
		t.Errorf("%+v", p)
	}
	place("notes", "author_id")
	if p := proposed(f); fmt.Sprint(p.Placed, p.Sharded, p.Commands) != "[issues notes] [] []" {
		t.Errorf("%+v", p)
	}
}
