package plan

import (
	"fmt"
	"runtime"
	"testing"
	"weak"
)

// The cache counts no schema, and after each step of a migration another shape may be used for the last time.
func TestAStatementKeepsNoSchemaInMemory(t *testing.T) {
	s, text := analyzeText(t, "select * from users where id = 1")
	schema := shopSchema()
	if err := s.Route(schema, publicSession, text, nil, &Route{}); err != nil {
		t.Fatal(err)
	}
	former := weak.Make(schema)
	if runtime.GC(); former.Value() != nil {
		t.Error("the schema is still in memory")
	}
	runtime.KeepAlive(s)
}

func TestCacheKeepsHotStatementsThroughAStreamOfOthers(t *testing.T) {
	const limit, hot = 400_000, 50
	c, s := NewCache(limit), &Statement{Cacheable: true}
	shape := func(i int) []byte { return fmt.Appendf(nil, "select c%d", i) }
	for i := range 10_000 {
		if c.Put(shape(i), s); i < hot && c.Get(shape(i)) != s {
			t.Fatalf("statement %d is not kept", i)
		}
	}
	for i := range hot {
		if c.Get(shape(i)) != s {
			t.Fatalf("hot statement %d was pushed out", i)
		}
	}
	// Other statements that are hot do take their place.
	for i := 20_000; i < 21_000; i++ {
		if c.Put(shape(i), s); c.Get(shape(i)) != s {
			t.Fatalf("statement %d is not kept", i)
		}
	}
	size := 0
	for _, e := range c.entries {
		size += e.size
	}
	if c.Get(shape(0)) != nil || size > limit || size != c.probation.size+c.protected.size {
		t.Errorf("it has %d entries of %d bytes", len(c.entries), size)
	}
	last := shape(20_999)
	if n := testing.AllocsPerRun(100, func() { c.Get(last) }); n != 0 {
		t.Errorf("a hit allocates %v times", n)
	}
}

func TestCacheRefusesWhatItMustNotKeep(t *testing.T) {
	c := NewCache(100_000)
	c.Put([]byte("do"), &Statement{})
	c.Put(make([]byte, 50_000), &Statement{Cacheable: true})
	if len(c.entries) != 0 {
		t.Errorf("it has %d entries", len(c.entries))
	}
}
