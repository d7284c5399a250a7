package commit

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"ringside/internal/pgpool"
	"ringside/internal/rig"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/sqlerr"
	"ringside/shard/origin"
	"ringside/sidecar/pgwire/internal/scripted"
)

var update = flag.Bool("update", false, "rewrite the golden file")

func scenarios() []scenario {
	sentWrite := BranchFacts{Effects: bind.Writes, Ran: true, Claims: true, Keys: 1}
	sentDDL := BranchFacts{Effects: bind.Alters}
	var (
		reader     = shardCase{BranchFacts: BranchFacts{Ran: true, Claims: true, Keys: 1}}
		locker     = shardCase{BranchFacts: BranchFacts{Effects: bind.Locks, Ran: true, Claims: true, Keys: 1}}
		writer     = shardCase{BranchFacts: sentWrite, changes: true}
		cached     = shardCase{BranchFacts: sentWrite, changes: true, cached: true}
		foundNoRow = shardCase{BranchFacts: sentWrite}
		part       = shardCase{}
		definer    = shardCase{BranchFacts: sentDDL, changes: true}
	)
	on := func(shards ...shardCase) []shardCase { return shards }
	block, chain := Facts{Explicit: true}, Facts{Explicit: true, Chain: true, BeginNext: "begin"}
	plain := Facts{Plain: true}
	plainBlock := Facts{Plain: true, Explicit: true, FiresGuard: true}
	fencedBlock := Facts{Plain: true, Explicit: true}
	fenced := BranchFacts{Effects: bind.Writes, Ran: true, Claims: true, Keys: 2, AtRest: true}
	vouched := BranchFacts{Effects: bind.Writes, Ran: true, Claims: true, Keys: 1, AtRest: true, Vouched: true}
	unguarded := shardCase{BranchFacts: sentWrite, changes: true, unguarded: true}
	unguardedCached := shardCase{BranchFacts: sentWrite, changes: true, unguarded: true, cached: true}
	return []scenario{
		{name: "a block of reads", Facts: block, shards: on(reader)},
		{name: "a read that is running", running: true, shards: on(reader)},
		{name: "a write in a bare cluster", Facts: Facts{Bare: true}, running: true, shards: on(writer)},
		{name: "a write in autocommit", running: true, shards: on(writer)},
		{name: "a plain write in autocommit", Facts: plain, running: true, shards: on(writer)},
		{name: "a plain block that has skipped the guard once", Facts: plainBlock, shards: on(unguarded)},
		{name: "a plain block at rest", Facts: fencedBlock, shards: on(shardCase{
			BranchFacts: fenced, changes: true, unguarded: true, confirmed: true})},
		{name: "a plain write in autocommit at rest", Facts: plain, running: true, shards: on(shardCase{
			BranchFacts: vouched, changes: true, unguarded: true, confirmed: true})},
		{name: "likewise, but it notes a unique value", Facts: Facts{Plain: true, Watched: true}, running: true,
			shards: on(shardCase{BranchFacts: vouched, changes: true, unguarded: true, confirmed: true, unique: true})},
		{name: "a block with two keys", Facts: plainBlock, shards: on(shardCase{
			BranchFacts: BranchFacts{Effects: bind.Writes, Claims: true, Keys: 2}, changes: true})},
		{name: "an old ownership check", Facts: plainBlock, oldCheck: true, shards: on(writer)},
		{name: "a plain write changes a cached row unexpectedly", Facts: plain, running: true, shards: on(cached)},
		{name: "a plain write of a cached table", Facts: Facts{Plain: true, WritesCached: true}, running: true,
			shards: on(cached)},
		{name: "a table has ceased to be plain", Facts: plainBlock, shards: on(shardCase{
			BranchFacts: sentWrite, changes: true, unguarded: true, stops: true})},
		{name: "likewise, beside a cached row", Facts: plainBlock, shards: on(shardCase{
			BranchFacts: sentWrite, changes: true, unguarded: true, cached: true, stops: true})},
		{name: "the ring changes during a plain commit", Facts: plainBlock, ringChanges: true, shards: on(unguardedCached)},
		{name: "a block has skipped the guard, and is not plain", Facts: block, shards: on(unguarded)},
		{name: "two writers have skipped the guard", Facts: plainBlock, shards: on(unguarded, unguardedCached)},
		{name: "a plain writer beside a part", Facts: plainBlock, shards: on(part, unguarded)},
		{name: "a watched write has left unique values alone", Facts: Facts{Watched: true}, running: true, shards: on(writer)},
		{name: "a watched write has not", Facts: Facts{Watched: true}, running: true, shards: on(shardCase{
			BranchFacts: sentWrite, changes: true, unguarded: true, unique: true})},
		{name: "nor has a plain one of a cached table", Facts: Facts{Watched: true, Plain: true, WritesCached: true},
			running: true, shards: on(shardCase{BranchFacts: sentWrite, changes: true, cached: true, unique: true})},
		{name: "COMMIT itself changes a cached row", Facts: plainBlock, shards: on(shardCase{
			BranchFacts: sentWrite, changes: true, cachedAtCommit: true})},
		{name: "likewise, after an empty report", Facts: chain, shards: on(shardCase{
			BranchFacts: sentWrite, changes: true, cachedAtCommit: true})},
		{name: "a block has changed a cached row", Facts: block, shards: on(cached)},
		{name: "AND CHAIN on one shard", Facts: chain, shards: on(writer)},
		{name: "DDL on one shard", shards: on(definer)},
		{name: "reads on two shards", Facts: block, shards: on(reader, locker)},
		{name: "a write that no branch has run", Facts: Facts{Effects: bind.Writes}, shards: on(part, part)},
		{name: "one writer beside a part", shards: on(part, writer)},
		{name: "one writer and a part that may have run triggers", Facts: Facts{RunsTriggers: true}, shards: on(part, writer)},
		{name: "one writer under a lock", Facts: block, shards: on(locker, cached)},
		{name: "a branch that seemed idle has written", Facts: block, shards: on(writer, shardCase{changes: true})},
		{name: "one of two writes has found a row", Facts: block, shards: on(foundNoRow, writer)},
		{name: "neither has", Facts: block, shards: on(foundNoRow, foundNoRow)},
		{name: "two writers under a lock", Facts: block, shards: on(locker, writer, writer)},
		{name: "two writers of cached rows, AND CHAIN", Facts: chain, shards: on(cached, cached)},
		{name: "two of three writes have found rows", Facts: block, shards: on(writer, foundNoRow, writer)},
		{name: "a reader is at the barrier", Facts: block, shards: on(
			shardCase{BranchFacts: sentWrite, changes: true, busyBarrier: true}, writer)},
		{name: "DDL in two phases", shards: on(definer, definer)},
		{name: "DDL that no sidecar could finish", refusal: sqlerr.NotSupported, shards: on(definer, shardCase{
			BranchFacts: sentDDL, changes: true, cached: true, lacksGrant: "grant app to ringside"}, definer)},
		{name: "DDL without prepared transactions", refusal: sqlerr.NotSupported, shards: on(
			definer, shardCase{BranchFacts: sentDDL, changes: true, noRoom: true})},
		{name: "two writers without prepared transactions", refusal: sqlerr.NotSupported, shards: on(
			writer, shardCase{BranchFacts: sentWrite, changes: true, noRoom: true})},
		{name: "a serializable writer has read elsewhere", refusal: sqlerr.NotSupported, shards: on(
			writer, shardCase{serializable: true})},
	}
}

func (tr *trial) transcript() string {
	var text strings.Builder
	fmt.Fprintf(&text, "== %s\n%s", tr.name, &tr.plans)
	for _, m := range tr.on {
		for _, st := range m.received() {
			fmt.Fprintln(&text, m.name, st)
		}
	}
	if len(tr.calls) > 0 {
		fmt.Fprintln(&text, "calls:", strings.Join(tr.calls, ", "))
	}
	if tr.err != nil {
		fmt.Fprintln(&text, "error:", tr.err)
	}
	return text.String()
}

// committedOn returns the shards whose changes are committed.
func (tr *trial) committedOn() (names []string) {
	for _, w := range tr.writers() {
		if w.committed {
			names = append(names, w.name)
		}
	}
	return names
}

// inDoubt reports whether a COMMIT that matters was sent, and its server has told neither its end nor that it skips it.
func (tr *trial) inDoubt() bool {
	for _, m := range tr.on {
		if !m.changes && len(tr.writers()) > 0 {
			continue
		}
		silent := false
		for _, st := range m.received() {
			silent = silent || st.Failure == scripted.LostBefore || st.Failure == scripted.LostAfter
			// Within one Query, an error does not say which statement it belongs to.
			silent = silent || (st.Failure == scripted.Fatal && (isCommit(st.SQL) || st.SQL == pgpool.SynchronousSQL))
			if silent && isCommit(st.SQL) {
				return true
			}
		}
	}
	return false
}

// judge has the invariants that hold when Run has returned.
func (tr *trial) judge() {
	forbid := func(broken bool, what string) {
		if broken {
			tr.t.Errorf("%s:\n%s", what, tr.transcript())
		}
	}
	committed, doubt := tr.committedOn(), tr.inDoubt()
	forbid((len(committed) > 0 || doubt) && !tr.result.Final, "it may be committed, and may be repeated")
	if tr.err == nil {
		forbid(doubt, "it is acknowledged without an answer to its COMMIT")
		forbid(len(committed) < len(tr.writers()), "it is acknowledged, and not committed")
		for _, w := range tr.writers() {
			reported := slices.ContainsFunc(tr.result.Invalidated, func(r ShardReport) bool {
				return r.Shard == w.name && !r.Empty()
			})
			forbid((w.cached || w.cachedAtCommit) && !(w.invalidated && reported), "it is acknowledged, and not invalidated")
		}
		return
	}
	report := sqlerr.ForClient(tr.err)
	unknown := report.Code == sqlerr.OutcomeUnknown
	forbid(unknown && len(committed) == 0 && !doubt, "the outcome is known, and called unknown")
	forbid(!unknown && (len(committed) > 0 || doubt), "it may be committed, and is called failed")
	forbid(unknown && (strings.Contains(report.Detail, "No shard") || strings.Contains(report.Detail, " only.")),
		"the error claims to know the outcome: "+report.Detail)
}

func TestPlansAndMessages(t *testing.T) {
	const path = "testdata/commits.golden"
	var transcripts []string
	for _, sc := range scenarios() {
		tr := play(t, sc, fault{})
		tr.judge()
		if (tr.err != nil || sc.refusal != "") && sqlerr.StateOf(tr.err) != cmp.Or(sc.refusal, "none") {
			t.Errorf("%s: got %v, want the refusal %q", sc.name, tr.err, sc.refusal)
		}
		transcripts = append(transcripts, tr.transcript())
	}
	if *update {
		rig.Must(t, os.WriteFile(path, []byte(strings.Join(transcripts, "\n")), 0o644))
	}
	golden, err := os.ReadFile(path)
	rig.Must(t, err)
	want := strings.Split(string(golden), "\n\n")
	if len(want) != len(transcripts) {
		t.Fatalf("%s has %d scenarios of %d; run the test with -update", path, len(want), len(transcripts))
	}
	for i, got := range transcripts {
		if strings.TrimSpace(got) != strings.TrimSpace(want[i]) {
			t.Errorf("%s differs; if that is intended, run the test with -update\ngot:\n%s\nwant:\n%s", path, got, want[i])
		}
	}
}

// eachStatement calls visit for each statement that a shard runs if nothing fails.
func eachStatement(t *testing.T, visit func(clean *trial, m *shardModel, at int, sql string)) {
	for _, sc := range scenarios() {
		clean := play(t, sc, fault{})
		for _, m := range clean.on {
			for at, st := range slices.DeleteFunc(m.received(), func(st scripted.Statement) bool { return st.Skipped }) {
				visit(clean, m, at, st.SQL)
			}
		}
	}
}

// Guards P3 and P10.
func TestAFailureAtEachMessage(t *testing.T) {
	eachStatement(t, func(clean *trial, m *shardModel, at int, sql string) {
		var faults []fault
		for _, failure := range scripted.Failures() {
			faults = append(faults, fault{shard: m.name, at: at, failure: failure})
		}
		if sql == checksSQL { // these must not be tried again the long way
			for _, code := range []string{sqlerr.Deadlock, sqlerr.LockNotAvailable} {
				faults = append(faults, fault{shard: m.name, at: at, failure: scripted.Error, code: code})
			}
		}
		for _, f := range faults {
			t.Run(fmt.Sprintf("%s/%s/%d/%s%s", clean.name, m.name, at, f.failure, f.code), func(t *testing.T) {
				tr := play(t, clean.scenario, f)
				tr.judge()
				if tr.struck != sql {
					t.Errorf("the failure has met %q instead of %q", tr.struck, sql)
				}
			})
		}
	})
}

func TestAFailureOfEachCheckAndOfTheRowService(t *testing.T) {
	for _, sc := range scenarios() {
		for _, call := range play(t, sc, fault{}).calls {
			t.Run(sc.name+"/"+call, func(t *testing.T) {
				tr := play(t, sc, fault{call: call})
				tr.judge()
				if !errors.Is(tr.err, errCheck) {
					t.Errorf("got %v", tr.err)
				}
			})
		}
	}
}

func TestACancelledTransactionCommitsNoChange(t *testing.T) {
	for _, sc := range scenarios() {
		tr := play(t, sc, fault{cancelled: true})
		tr.judge()
		if tr.err == nil || len(tr.committedOn()) > 0 {
			t.Error(tr.transcript())
		}
	}
}

// Guards P11: no shard follows a step that a failover could undo.
func TestAStepThatAStandbyLacksEndsTheCommit(t *testing.T) {
	eachStatement(t, func(clean *trial, m *shardModel, at int, sql string) {
		isStep := isCommit(sql) || strings.HasPrefix(sql, "prepare transaction")
		if !isStep || !m.changes || !(clean.result.TwoPhases || clean.result.AtOnce) {
			return
		}
		tr := play(t, clean.scenario, fault{shard: m.name, at: at, unconfirmed: true})
		tr.judge()
		followed := slices.ContainsFunc(tr.committedOn(), func(name string) bool { return name != m.name })
		if !errors.Is(tr.err, pgpool.ErrNotDurable) || followed {
			t.Error(tr.transcript())
		}
	})
}

// By this a commit knows when the row service prepares it anew, and so may fire deferred triggers.
func TestPrepareSQLBeginsWithTheSavepoint(t *testing.T) {
	if sql := new(origin.Fleet).PrepareSQL(nil, false); !strings.HasPrefix(sql, commitSavepointSQL+";") {
		t.Error(sql)
	}
}
