package failover

import (
	"log/slog"
	"testing"

	"ringside/sidecar/topology"
)

func TestDrawsAreMarked(t *testing.T) {
	s, ctx := newTwoShards(t), t.Context()
	s.create(`create table t (id serial)`)
	first, err := topology.Bootstrap([]topology.Cache{{Name: "c1", Addr: "127.0.0.1:1", Weight: 1}}, []topology.Shard{
		{Name: "s1", DSN: "postgres://127.0.0.1:1/a", Weight: 1, MaxConnections: 8},
		{Name: "s2", DSN: "postgres://127.0.0.1:1/b", Weight: 1, MaxConnections: 8},
	})
	must(t, err)
	held := &topology.Holder{}
	held.Publish(first)
	sequences := NewSequences(s.fleet, held, nil, slog.New(slog.DiscardHandler))
	var oid uint32
	must(t, s.admin["s1"].QueryRow(ctx, `select 't_id_seq'::regclass::oid`).Scan(&oid))
	want := func(when string, n int, last int64, marks string) {
		t.Helper()
		values, err := sequences.NextValues(ctx, "s1", oid, n, 0)
		must(t, err)
		var got string
		must(t, s.admin["s2"].QueryRow(ctx, `select array_agg(value order by value)::text from ringside.id_mark`).Scan(&got))
		if values[n-1] != last || got != marks {
			t.Fatalf("%s: got %d with the marks %s, want %d with %s", when, values[n-1], got, last, marks)
		}
	}
	want("the first draw", 1, 1, "{1}")
	want("within half the margin", margin/2, 32769, "{1}")
	want("beyond it", 1, 32770, "{1,32770}")

	s.exec("s1", `select setval('t_id_seq', 9)`)
	s.exec("s2", `update ringside.id_mark set at = at - interval '2 hours'`)
	want("set back, hours later", 1, 10, "{10}")

	sequences.marks.last[oid] = mark{server: "the former primary"}
	want("a draw that a failover may have overtaken is discarded", 1, 12, "{10,11,12}")

	s.exec("s1", `select setval('t_id_seq', 99999)`)
	s.exec("s2", `alter table ringside.id_mark add check (false) not valid`)
	want("no shard takes the mark", 1, 100000, "{10,11,12}")
}
