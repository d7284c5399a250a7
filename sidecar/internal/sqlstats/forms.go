package sqlstats

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

const (
	// formBytes bounds the memory of a Table's forms. When it is used up, the table frees a quarter.
	formBytes    = 2 << 20
	formOverhead = 160
	// maxForm is the length of the longest form that is kept.
	maxForm = 16 << 10
)

// Form is a query with stand-ins for its values. Unlike the text of a Shape it can be routed: it is whole, and has the
// lengths of short lists.
type Form struct {
	Text  string   // empty: the table has dropped it
	Path  []string // the schemas of the search path
	Calls uint64   // that went to a shard

	absent bool // it stands for the queries that have no form
}

// Serves reports whether a form that Table.Form has returned for a text may be used for it again, under a search path.
func (f *Form) Serves(path []string) bool {
	return f.absent || f.Text != "" && slices.Equal(f.Path, path)
}

// forms keeps the most frequent forms.
type forms struct {
	byKey   map[string]*Form // by the text and the path
	bytes   int
	queries uint64 // the calls of all forms, also of dropped and absent ones
	absent  Form
}

// Form returns the form with a text and a search path. An empty text stands for a query that has none.
func (t *Table) Form(text []byte, path []string) *Form {
	all := &t.forms
	if len(text) == 0 || len(text) > maxForm {
		all.absent.absent = true
		return &all.absent
	}
	key := string(text) + "\x00" + strings.Join(path, "\x00")
	if f := all.byKey[key]; f != nil {
		return f
	}
	if all.byKey == nil {
		all.byKey = map[string]*Form{}
	}
	if all.bytes += len(key) + formOverhead; all.bytes > formBytes {
		all.makeRoom()
	}
	f := &Form{Text: key[:len(text)], Path: slices.Clone(path)}
	all.byKey[key] = f
	return f
}

// add counts a record, unless no shard has seen the statement, or the shard has found it invalid.
func (all *forms) add(r *Record) {
	const invalid = "42" // the class of SQLSTATEs for faults in a statement's text
	if r.Form != nil && !r.Continued && r.Route != Cache && !strings.HasPrefix(r.State, invalid) {
		r.Form.Calls++
		all.queries++
	}
}

// makeRoom drops the rarest forms. It empties them, since callers may keep them.
func (all *forms) makeRoom() {
	rarer := func(a, b string) int { return cmp.Compare(all.byKey[a].Calls, all.byKey[b].Calls) }
	for _, key := range slices.SortedFunc(maps.Keys(all.byKey), rarer) {
		if all.bytes <= formBytes/4*3 {
			return
		}
		*all.byKey[key] = Form{}
		all.bytes -= len(key) + formOverhead
		delete(all.byKey, key)
	}
}

func (all *forms) copy() []Form {
	list := make([]Form, 0, len(all.byKey))
	for _, f := range all.byKey {
		if f.Calls > 0 {
			list = append(list, *f)
		}
	}
	return list
}
