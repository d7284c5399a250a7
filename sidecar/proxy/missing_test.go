package proxy

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/rig"
	"ringside/resp"
)

// Rows that are missed at the same time are read together, and one whose shard is slow keeps no other waiting.
func TestMissesOfATurnAreReadTogether(t *testing.T) {
	b := start(t, 2, nil)
	released := make(chan struct{})
	b.rows.mu.Lock()
	b.rows.read = func(key string) *Row {
		if key == "user:50" {
			<-released
		}
		return &Row{Found: true, Body: []byte(`"` + key + `"`)}
	}
	b.rows.mu.Unlock()
	w := b.dial()
	const n = 50
	var pipeline strings.Builder
	for i := range n {
		pipeline.Write(resp.AppendCommandString(nil, "GET", fmt.Sprintf("user:%d", 1+i)))
	}
	w.write(pipeline.String())
	for i := range n - 1 {
		if got, want := w.reply(), bulk(fmt.Sprintf(`"user:%d"`, 1+i)); got != want {
			t.Fatalf("%q, want %q", got, want)
		}
	}
	close(released)
	if got, want := w.reply(), bulk(`"user:50"`); got != want {
		t.Errorf("%q, want %q", got, want)
	}
	b.rows.mu.Lock()
	defer b.rows.mu.Unlock()
	if b.rows.reads != n || b.rows.calls > n/3 {
		t.Errorf("%d rows were read by %d calls", b.rows.reads, b.rows.calls)
	}
	rig.Await(t, "none is under way", func() bool { return b.server.rowOps.Load() == 0 })
}

// Reads that do not end keep no later miss of their server and shard waiting.
func TestAMissGoesPastReadsThatAreStuck(t *testing.T) {
	t.Parallel()
	b := start(t, 1, func(c *Config) { c.Loops = 1 })
	stuck, released := make(chan struct{}), make(chan struct{})
	defer close(released)
	b.rows.mu.Lock()
	b.rows.read = func(key string) *Row {
		if key == "user:1" {
			stuck <- struct{}{}
			<-released
		}
		return &Row{Found: true, Body: []byte(`"row"`)}
	}
	b.rows.mu.Unlock()
	for range missingReads {
		b.dial().write("GET user:1\r\n")
		<-stuck
	}
	w := b.dial()
	for id := 2; id < 10; id++ {
		w.write(fmt.Sprintf("GET user:%d\r\n", id))
		if got, want := w.reply(), bulk(`"row"`); got != want {
			t.Fatalf("%q, want %q", got, want)
		}
	}
}

// Rows of different tables are not read together: what is read together comes together, and one of the tables may be locked.
func TestMissesOfTwoKeyspacesAreReadApart(t *testing.T) {
	t.Parallel()
	b := start(t, 1, nil)
	b.rows.mu.Lock()
	b.rows.read = func(string) *Row { return &Row{} }
	b.rows.mu.Unlock()
	w := b.dial()
	const n = 20 // of each, so that both shards have some of both
	var pipeline strings.Builder
	for id := range n {
		fmt.Fprintf(&pipeline, "GET user:%d\r\nGET title:%d\r\n", id, id)
	}
	w.write(pipeline.String())
	for range 2 * n {
		if got := w.reply(); got != "$-1\r\n" {
			t.Fatalf("%q, want nil", got)
		}
	}
	b.rows.mu.Lock()
	defer b.rows.mu.Unlock()
	if b.rows.mixed != 0 {
		t.Errorf("%d of %d calls were for rows of both", b.rows.mixed, b.rows.calls)
	}
}
