package pgwire

import (
	"fmt"
	"slices"
	"testing"

	"ringside/internal/evloop"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
	"ringside/sidecar/internal/sqlstats"
	"ringside/sidecar/pgwire/internal/txn"
)

// newRecorder returns a recorder, and the output that it watches.
func newRecorder(t testing.TB) (*recorder, *wire.Output) {
	loop, err := evloop.New(evloop.Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(loop.Stop)
	r := &recorder{}
	r.assign(newObserver(loop, &sqlstats.Statements{}, nil), &client{Client: &txn.Client{}})
	return r, &wire.Output{Watcher: r}
}

func analyzed(t testing.TB, sql string) *exec.Statement {
	st := &exec.Statement{}
	if _, err := new(syntax.Scanner).Next([]byte(sql), &st.Scanned); err != nil {
		t.Fatal(err)
	}
	st.Plan = plan.Analyze(&st.Scanned)
	return st
}

// sendAndAnswer is the recorder's part in a batch of one prepared statement.
func sendAndAnswer(r *recorder, out *wire.Output, st *exec.Statement, keys []bind.Key) {
	r.mark()
	r.message(wire.Bind)
	r.bind(st)
	r.placed(st, keys)
	r.message(wire.Execute)
	r.execute(st, 0, false)
	r.message(wire.Sync)
	out.WriteEmpty(wire.BindComplete)
	out.WriteComplete("SELECT 12")
	r.end()
	out.Retract()
}

const typicalQuery = `SELECT "users".* FROM "users" WHERE "users"."id" = $1 AND "users"."status" = 1 ORDER BY 1 LIMIT $2`

func TestARecordAllocatesNothing(t *testing.T) {
	r, out := newRecorder(t)
	st, keys := analyzed(t, typicalQuery), []bind.Key{{Text: []byte("42")}}
	if n := testing.AllocsPerRun(99, func() { sendAndAnswer(r, out, st, keys) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
	if all := r.observer.table.Copy().All; all.Calls != 100 || all.Rows != 1200 {
		t.Errorf("%+v", all)
	}
}

// BenchmarkRecord runs on the loop, whose clock is read once in a turn.
func BenchmarkRecord(b *testing.B) {
	r, out := newRecorder(b)
	st, keys, loop := analyzed(b, typicalQuery), []bind.Key{{Text: []byte("42")}}, r.observer.loop
	b.ReportAllocs()
	loop.Submit(func() {
		for b.Loop() {
			sendAndAnswer(r, out, st, keys)
		}
		loop.Stop()
	})
	if err := loop.Run(); err != nil {
		b.Fatal(err)
	}
}

func TestARepeatedBatchCountsOnceAndALongOneIsBounded(t *testing.T) {
	r, out := newRecorder(t)
	run := func(sql, tag string) {
		r.message(wire.Query)
		r.execute(analyzed(t, sql), 0, false)
		out.WriteComplete(tag)
	}
	run("select 1", "SELECT 1")
	r.mark()
	run("delete from t", "DELETE 7")
	r.rewind()
	run("delete from t", "DELETE 3")
	st := analyzed(t, "table t")
	for range 3 * maxAnswered {
		r.execute(st, 0, false)
		r.Answered(wire.CommandComplete, 1)
		if len(r.entries) > maxAnswered {
			t.Fatalf("%d entries", len(r.entries))
		}
	}
	r.end()
	var got []string
	for _, s := range r.observer.table.Copy().Kept {
		got = append(got, fmt.Sprint(s.Text, ": ", s.Calls, s.Rows))
	}
	if slices.Sort(got); !slices.Equal(got, []string{"delete from t: 1 3", "select ?: 1 1", "table t: 3072 3072"}) {
		t.Errorf("calls and rows: %q", got)
	}
}

func TestTheReasonOfARefusalHasNoWordsOfAServer(t *testing.T) {
	for message, want := range map[string]string{
		"the statement needs several shards: its keys are on s1 and s2":        "its keys are on s1 and s2",
		"it has changed a row on s1 that belongs on another shard: key secret": "it has changed a row on s1 that belongs on another shard",
		"prepared transactions are not supported through ringside":             "prepared transactions are not supported through ringside",
	} {
		if got := reasonOf(message); got != want {
			t.Errorf("%q gives %q", message, got)
		}
	}
}
