package sqlstats

import (
	"fmt"
	"strings"
	"testing"
)

// Promise P6.
func TestManyFormsTakeBoundedMemory(t *testing.T) {
	var table Table
	shape, path := table.Shape([]byte("select ?")), []string{"public"}
	add := func(text string) *Form {
		f := table.Form([]byte(text), path)
		table.Add(&Record{Shape: shape, Form: f, Route: OneShard})
		return f
	}
	add("frequent")
	frequent, unused := add("frequent"), table.Form([]byte("unused"), path)
	const n = 2000
	for i := range n {
		add(fmt.Sprint(i, strings.Repeat("x", maxForm/4)))
	}
	copied, size := table.Copy(), 0
	for _, f := range copied.Forms {
		size += len(f.Text)
	}
	if size > formBytes || copied.Queries != n+2 {
		t.Errorf("%d bytes of forms for %d queries", size, copied.Queries)
	}
	if !frequent.Serves(path) || frequent.Serves(nil) || frequent.Calls != 2 || unused.Serves(path) {
		t.Errorf("kept %+v and %+v", frequent, unused)
	}
}

func TestAFormCountsTheCallsThatAShardHasRun(t *testing.T) {
	var table Table
	shape, form := table.Shape([]byte("select ?")), table.Form([]byte("select 1"), nil)
	for _, r := range []Record{
		{Form: form, Route: OneShard},
		{Form: form, Route: OneShard, State: "23505"},
		{Form: form, Route: OneShard, State: "42P01"},
		{Form: form, Route: OneShard, Continued: true},
		{Form: form, Route: Cache},
		{Form: table.Form(make([]byte, maxForm+1), nil), Route: OneShard},
		{Route: Control},
	} {
		r.Shape = shape
		table.Add(&r)
	}
	if c := table.Copy(); len(c.Forms) != 1 || c.Forms[0].Calls != 2 || c.Queries != 3 {
		t.Errorf("%d queries of the forms %+v", c.Queries, c.Forms)
	}
}
