package rehearsal

import (
	"errors"
	"slices"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/plan/insert"
)

// errNeedsRows ends the planning of an INSERT at its first query, whose result only a server has.
var errNeedsRows = errors.New("the INSERT needs the rows of a query")

// insert plans an INSERT that lacks ids or keys, or has rows for both shards.
func (r router) insert(st *statement, route *plan.Route) (o outcome, err error) {
	split, err := insert.New(insert.Input{
		Text: st.text.Text, Params: &st.params, Schema: r.schema, Session: st.session, Home: homeShard,
		Owner:  func(bind.Key) string { return otherShard },
		Locate: func(insert.Proposal) ([][]byte, error) { return nil, nil },
		Draw: func(d insert.Draw) (ids []int64, _ error) {
			for len(ids) < d.Count {
				ids = append(ids, int64(len(ids)+1))
			}
			return ids, nil
		},
		Evaluate: func(q insert.Query) (_ insert.Result, err error) {
			query := st.derive(q)
			if query == nil {
				return insert.Result{}, errUnknown
			}
			if o, err = r.route(query); err == nil {
				err = errNeedsRows
			}
			return insert.Result{}, err
		},
	})
	if errors.Is(err, errNeedsRows) {
		o.scattered = 0 // the route of the INSERT is split, whatever that of its query
		o.add(onShardsOf(1), 1)
		return o, nil
	} else if err != nil {
		return o, err
	}
	sample := st.derive(split.Parts[0].Sample)
	if sample == nil {
		return o, errUnknown
	}
	var part plan.Route
	err = sample.plan.Route(r.schema, &st.session, &sample.text, &sample.params, &part)
	if err == nil && part.Target != plan.ByKey { // a part is not split again
		part.Method = plan.NoMethod
		_, err = exec.Place(r.cluster.Topology, &part, exec.Override{}, exec.Override{})
	}
	if route.Target == plan.ByKey && !route.DrawsIDs { // it is split because its keys are on both shards
		return outcome{home: 1, other: 1}, err
	}
	return onShardsOf(r.keysOfRows(st, route, len(split.Rows))), err
}

// derive returns a query that was made from the statement, or nil.
func (st *statement) derive(q insert.Query) *statement {
	values := make([][]byte, len(q.Arguments))
	for i, a := range q.Arguments {
		if values[i] = a.Text; a.Param > 0 {
			values[i] = st.params.Values[a.Param-1]
		}
	}
	return analyze(q.SQL, values, st.session)
}

// keysOfRows returns how many different shard keys so many new rows are taken to have.
func (r router) keysOfRows(st *statement, route *plan.Route, rows int) int {
	if slices.ContainsFunc(route.Written, func(name string) bool {
		table := r.lookup(st, name)
		return slices.Equal(table.PrimaryKey, []string{table.Column})
	}) {
		return rows
	}
	return min(rows, 1)
}

// probes reports whether a write asks the other shard for a unique value. Drawn ids need no probe.
func (r router) probes(route *plan.Route) bool {
	given := route.Target == plan.ByKey && !route.DrawsIDs // under other targets, DrawsIDs may not be known
	return len(route.Unique.Changed) > 0 || slices.ContainsFunc(route.Unique.Inserted, func(index bind.UniqueIndex) bool {
		drawn := func(c pgcatalog.Column) bool { return c.Name == index.Leads && c.Sequence != 0 }
		return given || !slices.ContainsFunc(r.schema.ByOID(index.Relation.Table).Columns, drawn)
	})
}
