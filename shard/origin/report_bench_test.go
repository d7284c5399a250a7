package origin

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"ringside/internal/rig"
	"ringside/shard/keyspace"
)

// costlyShard returns a session of a shard with so many cached tables, t0 and up, and the table bare. bare and t0 have
// 20,000 rows. The session has prepared the statement `commit_check`, which calls ringside.prepare_commit.
func costlyShard(b *testing.B, keyspaces int) *reportingSession {
	f := &reporting{guest: newGuest(b, rig.Postgres(b), `create table bare (id bigint primary key, n int default 0)`)}
	for i := range keyspaces {
		name := fmt.Sprint("t", i)
		f.exec(`create table ` + name + ` (like bare including all)`)
		ks := compile(b, keyspace.Spec{Name: name, Pattern: name + ":{id:int}", Table: name})
		f.keyspaces = append(f.keyspaces, ks)
		f.tables = append(f.tables, ReportedTable{Reporter: ReporterOf(ks).ID, Schema: "public", Name: name})
	}
	slices.SortFunc(f.tables, func(a, b ReportedTable) int { return strings.Compare(a.Reporter, b.Reporter) })
	f.exec(`insert into bare select generate_series(1, 20000); insert into t0 table bare; analyze`)
	f.install()
	s, prepare := f.session(f.SuperuserDSN), f.PrepareSQL(f.tables, false)
	s.run("prepare commit_check as " + prepare[strings.LastIndex(prepare, "select"):])
	return s
}

// cost runs a transaction ten times, and returns the processor time of the session's server process, in nanoseconds.
func (s *reportingSession) cost(sql string) float64 {
	used := func() float64 {
		row := s.run(`select split_part(pg_read_file('/proc/self/schedstat'), ' ', 1)`)
		ns, err := strconv.ParseFloat(string(row[0]), 64)
		rig.Must(s.f.t, err)
		return ns
	}
	before := used()
	for range 10 {
		s.run(sql)
		s.report.Reset()
	}
	return used() - before
}

// compareCosts measures by turns, so that both meet the same machine, and fails if the ratio is over most.
func compareCosts(b *testing.B, most float64, base, other func() float64) {
	base()
	other()
	var ofBase, ofOther, rounds float64
	for b.Loop() {
		for range 20 {
			ofBase, ofOther, rounds = ofBase+base(), ofOther+other(), rounds+1
		}
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(ofOther/rounds/10/1000, "server-µs")
	if b.ReportMetric(ofOther/ofBase, "ratio"); ofOther/ofBase > most {
		b.Errorf("it costs the server %.2f times as much, want at most %v", ofOther/ofBase, most)
	}
}

// BenchmarkCommitBesideKeyspaces compares a commit beside 100 keyspaces with one beside 2. It needs Linux.
func BenchmarkCommitBesideKeyspaces(b *testing.B) {
	few, many := costlyShard(b, 2), costlyShard(b, 100)
	const commit = "begin; update bare set n = n + 1 where id = 7; execute commit_check; commit"
	compareCosts(b, 1.15, func() float64 { return few.cost(commit) }, func() float64 { return many.cost(commit) })
}

// BenchmarkUpdateOfCachedRows compares an update of 200 cached rows, and its commit, with a bare one. It needs Linux.
func BenchmarkUpdateOfCachedRows(b *testing.B) {
	s := costlyShard(b, 2)
	cached := "begin; update t0 set n = n + 1 where id <= 200;" + s.f.PrepareSQL(s.f.tables, false) + "; commit"
	compareCosts(b, 5,
		func() float64 { return s.cost("update bare set n = n + 1 where id <= 200") },
		func() float64 { return s.cost(cached) })
}
