package ddl

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/shard"
	"ringside/shard/origin"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/scripted"
)

const alterSQL = "alter table users add note text"

func (f *fixture) spread(required bool) ([][]byte, error) {
	d := f.change.Define(f.home(), statement(f.t, alterSQL))
	d.Required = required
	_, err := d.RunAtHome()
	f.check(err)
	return d.Spread(f.env, f.env.Topology.Current())
}

// failEach runs a step in a transaction block, and then again with each failure at each statement that s2 has got.
func failEach(t *testing.T, step func(*fixture) error, judge func(f *fixture, failed string, err error)) {
	var statements []scripted.Statement
	play(t, true, func(f *fixture) {
		f.check(step(f))
		statements = f.sessions["s2"].Received()
	})
	if len(statements) < 2 {
		t.Fatalf("s2 has got only %v", statements)
	}
	for at := 1; at < len(statements); at++ {
		for _, failure := range []scripted.Failure{scripted.Error, scripted.Fatal, scripted.LostBefore} {
			ran := 0
			play(t, true, func(f *fixture) {
				if err := step(f); err == nil {
					t.Errorf("%s: the %s is not noticed", statements[at], failure)
				} else {
					judge(f, statements[at].SQL, err)
				}
			}, func(shard, _ string) (reply scripted.Reply) {
				if shard != "s2" {
					return reply
				}
				if ran == at {
					reply.Failure = failure
				}
				ran++
				return reply
			})
		}
	}
}

func TestAFailureAtEachStatementEndsTheDDL(t *testing.T) {
	failEach(t, func(f *fixture) error {
		_, err := f.spread(false)
		return err
	}, func(f *fixture, failed string, err error) {
		if f.quiet != 0 {
			t.Errorf("%s: a session stays quiet", failed)
		}
		stopped := !f.ran("s3", alterSQL) && sqlerr.ForClient(err).Detail == "No shard has been changed."
		if !stopped && failed != origin.EndDefinitionSQL {
			t.Errorf("%s: got %v, and s3 %v", failed, err, f.sessions["s3"].Received())
		}
	})
}

func TestOutsideATransactionTheErrorNamesTheChangedShards(t *testing.T) {
	play(t, false, func(f *fixture) {
		if _, err := f.spread(true); err == nil || sqlerr.ForClient(err).Detail != "The change is committed on s1, s2 only." {
			t.Errorf("got %#v", err)
		}
	}, when("s3", alterSQL, scripted.Reply{Failure: scripted.Error}))
}

func TestAShardMayLackOnlyAHomeTable(t *testing.T) {
	missing := when("s2", alterSQL, scripted.Reply{Failure: scripted.Error, Code: "42P01"})
	play(t, true, func(f *fixture) {
		_, err := f.spread(false)
		if err != nil || !f.ran("s3", alterSQL) || !slices.Equal(f.events, []string{"skipped on shard s2: as scripted"}) {
			t.Errorf("a home table: got %v and %q", err, f.events)
		}
	}, missing)
	play(t, true, func(f *fixture) {
		if _, err := f.spread(true); sqlerr.StateOf(err) != sqlerr.NotSupported {
			t.Errorf("a sharded table: got %v", err)
		}
	}, missing)
}

func TestAReferenceTableThatDDLHasFilledDifferentlyIsFound(t *testing.T) {
	play(t, true, func(f *fixture) {
		if differing, err := f.spread(true); err != nil || fmt.Sprintf("%s", differing) != "[kinds]" {
			t.Errorf("got %s and %v", differing, err)
		}
	}, when("s3", origin.EndDefinitionSQL, scripted.Row("kinds", "another digest")))
}

func (f *fixture) reviewHidden() error {
	f.change.noteInCode(false)
	return f.change.BeforeCommit(f.env)
}

func TestNoMigrationPassesAReviewThatHasFailed(t *testing.T) {
	failEach(t, (*fixture).reviewHidden, func(f *fixture, failed string, _ error) {
		if len(f.events) > 0 {
			t.Errorf("%s: got %q", failed, f.events)
		}
	})
}

func TestTheReviewRefusesOnlyNewDifferences(t *testing.T) {
	const odd = `{"function f": "only here"}`
	play(t, true, func(f *fixture) {
		if err := f.reviewHidden(); !strings.Contains(fmt.Sprint(err), "function f would differ between the shards s1 and s3") {
			t.Errorf("got %v", err)
		}
		f.env.ReadCatalogs = func(_ context.Context, shard, _ string) ([]byte, error) {
			return []byte(map[string]string{"s1": "{}", "s3": odd}[shard]), nil
		}
		f.check(f.reviewHidden())
	}, when("s3", sharedDefinitionsSQL, scripted.Row(odd)))
}

func TestDDLOfCodeIsRepeatedOrRefused(t *testing.T) {
	const block = "do 'begin end'"
	for name, c := range map[string]struct {
		on       string
		script   script
		repeated bool
		want     string
	}{
		"no DDL":                   {"s1", when("s1", "judge_definitions", deedsRow(false, true)), false, ""},
		"DDL":                      {"s1", when("s1", "judge_definitions", deedsRow(true, false)), true, ""},
		"DDL and rows":             {"s1", when("s1", "judge_definitions", deedsRow(true, true)), false, sqlerr.NotSupported},
		"rows when it is repeated": {"s1", when("s2", "judge_definitions", deedsRow(true, true)), false, sqlerr.NotSupported},
		"DDL by a shard key":       {"s2", when("s2", "judge_definitions", deedsRow(true, false)), false, sqlerr.NotSupported},
	} {
		play(t, true, func(f *fixture) {
			var audits Audits
			st, s, cluster := statement(t, block), f.sessions[c.on].Backend, f.env.Topology.Current()
			audits.Begin(s, st, wire.NoArguments, NewAudit(st, &bind.CodeRun{}, plan.NoMethod, exec.CodeVerdict{}, nil))
			backend.Query(s, block, backend.Discard)
			found, err := audits.End(s, st)
			var d *Definition
			if found.Defined() {
				d, err = f.change.DefineAudited(found, cluster)
			}
			if d != nil {
				_, err = d.Spread(f.env, cluster)
			}
			if sqlerr.StateOf(err) != c.want || f.ran("s3", block) != c.repeated || f.change.MayReroute() != found.Defined() {
				t.Errorf("%s: got %v, and s3 %v", name, err, f.sessions["s3"].Received())
			}
		}, c.script)
	}
}

// Guards P3.
func TestWhatFollowsTheEndOfDDL(t *testing.T) {
	for name, c := range map[string]struct {
		after   string // the fingerprint of users
		flushed bool   // by the commit
		err     error
		want    string
	}{
		"the table is unchanged":    {after: "old", want: "reload, broadcast"},
		"it has changed":            {after: "new", want: "reload, broadcast, flush s1"},
		"the commit has flushed it": {after: "new", flushed: true, want: "reload, broadcast"},
		"the shard does not tell":   {err: io.EOF, want: "reload, broadcast"},
	} {
		play(t, true, func(f *fixture) {
			describe := func(fingerprint string, err error) {
				f.env.Fingerprints = func(context.Context, string) (map[string]string, error) {
					return map[string]string{f.users.Table: fingerprint}, err
				}
			}
			describe("old", nil)
			f.change.NoteAtCommit()
			f.check(f.change.WatchMigration(f.env, "s1"))
			var report origin.Report
			if c.flushed {
				report.AddAll(f.users)
			}
			f.change.NoteFlushed("s1", &report, f.env.Keyspaces)
			describe(c.after, c.err)
			_, err := f.change.AfterEnd(f.env, true)
			if got := strings.Join(f.events, ", "); got != c.want || errors.Is(err, shard.ErrOutcomeUnknown) != (c.err != nil) {
				t.Errorf("%s: got %s and %v", name, got, err)
			}
		})
	}
}

func TestWhichStatementsAFenceStops(t *testing.T) {
	const read, write = "select from users", "delete from users"
	users := []string{"users"}
	for name, c := range map[string]struct {
		sql                       string
		writers, watched, stopped bool
	}{
		"a read":                         {sql: read, stopped: true},
		"a read of another table":        {sql: "select from orders"},
		"DDL":                            {sql: alterSQL},
		"a read beside a new index":      {sql: read, writers: true},
		"a write beside a new index":     {sql: write, writers: true, stopped: true},
		"a write whose rows are checked": {sql: write, writers: true, watched: true},
	} {
		play(t, false, func(f *fixture) {
			var running Routed
			var met bool
			st, fences := statement(t, c.sql).Plan, NewFences(f.Runner, func() {})
			f.env.Broadcast = func(_ context.Context, encoded []byte) {
				var m FenceMessage
				f.check(json.Unmarshal(encoded, &m))
				f.Task().OnLoop(func() {
					fences.Apply(m)
					met = running.MeetFence(m, st.Effects)
				})
			}
			if c.watched {
				f.change.WatchWriters(f.env, users)
			}
			fences.Route(&running, st)
			f.change.SetFence(f.env, users, c.writers)
			if passes := fences.Route(&Routed{}, st); passes == c.stopped || met != c.stopped || running.Outdated() != met {
				t.Errorf("%s: a new one passes: %t; a running one is aborted: %t", name, passes, met)
			}
			f.change.LiftFence(f.env)
			if !fences.Route(&running, st) || running.Outdated() || running.Watched() {
				t.Errorf("%s: the fence is not lifted", name)
			}
		})
	}
}
