package rehearsal

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"ringside/internal/panics"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/plan/scatter"
	"ringside/internal/sql/sqlerr"
	"ringside/sidecar/topology"
)

// outcome is what one call of a statement is expected to come to.
type outcome struct {
	home, other        float64 // queries that the shard gets
	scattered, refused float64 // probabilities
	reason, refusal    string  // why it may be scattered, and why refused

	sharded bool     // it uses a sharded table
	tables  []string // that it names
	written []string // those of them that it writes
}

func (o *outcome) add(more outcome, weight float64) {
	o.home, o.other = o.home+weight*more.home, o.other+weight*more.other
	o.scattered, o.refused = o.scattered+weight*more.scattered, o.refused+weight*more.refused
	o.reason, o.refusal = cmp.Or(o.reason, more.reason), cmp.Or(o.refusal, more.refusal)
}

// onShardsOf returns the outcome of a query for the shards that have any of so many keys.
func onShardsOf(keys int) outcome {
	p := 1 - math.Pow(0.5, float64(max(keys, 1)))
	return outcome{home: p, other: p}
}

// The shards. Forms have the name of the first in their hints.
const homeShard, otherShard = "home", "other"

// cluster is a topology of two shards, with a vnode of each.
type cluster struct {
	*topology.Topology
	home, other uint16
}

func twoShards() cluster {
	shard := func(name string) topology.Shard {
		return topology.Shard{Name: name, DSN: "postgres://" + name, Weight: 1, MaxConnections: 8}
	}
	caches := []topology.Cache{{Name: "cache", Addr: "cache:1", Weight: 1, Gen: 1}}
	t, err := topology.FoundWith(topology.NewID(), caches, []topology.Shard{shard(homeShard), shard(otherShard)}, nil, false)
	if err != nil {
		panic(err) // its input is constant
	}
	vnodeOf := func(name string) uint16 { return uint16(slices.Index(t.ShardTable(), uint16(t.ShardIndex(name)))) }
	return cluster{t, vnodeOf(homeShard), vnodeOf(otherShard)}
}

// router takes statements through the SQL port's decisions under one schema.
type router struct {
	cluster cluster
	schema  *bind.Schema
	views   map[string]string
	lenient bool // see exec.CodeSite; no constraint then holds across shards either
	spreads bool // the layout has sharded tables, so that a client's last shard may be either
}

// try is route for a recorded statement. The planners expect one that a server has found valid, which a form is not
// if a migration has followed it, so a panic only leaves it out.
func (r router) try(st *statement) (o outcome, ok bool) {
	var err error
	if panics.Catch(func() { o, err = r.route(st) }) != nil {
		return o, false
	}
	return o, err == nil
}

// route weighs the ways in which a statement's keys can fall. It fails if it cannot tell.
func (r router) route(st *statement) (outcome, error) {
	var route plan.Route
	if err := st.plan.Route(r.schema, &st.session, &st.text, &st.params, &route); err != nil {
		return outcome{}, err
	}
	sum := outcome{sharded: route.Sharded, tables: route.Tables, written: route.Written}
	keys := len(route.Keys)
	if st.plan.Inserts() {
		keys = r.keysOfRows(st, &route, keys)
	}
	type fall struct {
		first, others uint16
		chance        float64
	}
	falls := []fall{{chance: 1}}
	if c, together := r.cluster, math.Pow(0.5, float64(keys)); keys > 0 {
		falls = []fall{{c.home, c.home, together}, {c.other, c.other, together}, {c.home, c.other, 1 - 2*together}}
	}
	for _, f := range slices.DeleteFunc(falls, func(f fall) bool { return f.chance == 0 }) {
		for i, vnode := 0, f.first; i < len(route.Keys); i, vnode = i+1, f.others {
			route.Keys[i].Vnode = vnode
		}
		o, err := r.place(st, &route)
		if isRefusal(err) { // its load stays, so that a layout gains nothing by refusals
			o = outcome{home: 1, refused: 1, refusal: sqlerr.ForClient(err).Message}
		} else if err != nil {
			return sum, err
		}
		sum.add(o, f.chance)
	}
	return sum, nil
}

func isRefusal(err error) bool {
	return err != nil && sqlerr.ForClient(err).Code == sqlerr.NotSupported
}

// place follows a statement whose keys have their shards.
func (r router) place(st *statement, route *plan.Route) (o outcome, err error) {
	p, err := exec.Place(r.cluster.Topology, route, exec.OverrideOf(st.text.Hint), exec.Override{})
	if err == nil && st.text.Hint.Shard == nil {
		_, err = exec.JudgeCode(route, exec.CodeSite{
			Home: p.Shard != otherShard, Method: p.Method, Hinted: st.text.Hint.Key != nil, Lenient: r.lenient,
		})
	}
	if err != nil {
		return o, err
	}
	switch p.Method {
	case plan.NoMethod:
		readsCopy := p.Check == exec.CheckHome && route.ReadsCopies() && r.spreads
		if o.home = 1; p.Check == exec.CheckKeys || readsCopy {
			o = onShardsOf(1)
		}
	case plan.Scatter:
		o, err = r.scatter(st, route, exec.MayGuess(route, p) && !r.lenient)
	case plan.Cursor:
		o, err = r.declare(st, route)
	case plan.Insert:
		if o, err = r.insert(st, route); isRefusal(err) {
			if built, refusal := r.build(st, false); refusal == nil && built.Staged() { // its queries can run first
				o, err = scattered(st, route, built), nil
			}
		}
	default:
		o.home, o.other = 1, 1
	}
	if r.probes(route) {
		o.add(onShardsOf(1), 1)
	}
	return o, err
}

// scatterPlan is the result of scatter.Build.
type scatterPlan struct {
	*scatter.GenericPlan
	err error
}

// scatter takes each guess for right, as it is for a row that the client or the sidecar has just used.
func (r router) scatter(st *statement, route *plan.Route, mayGuess bool) (outcome, error) {
	var placements strings.Builder
	for _, name := range route.Tables {
		table := r.lookup(st, name)
		fmt.Fprintln(&placements, table.Placement, table.Column)
		for _, key := range table.Refers { // which the plan may follow
			if row := r.schema.ByOID(key.To); row != nil {
				parent, _ := r.schema.Lookup(nil, row.Schema, row.Name)
				fmt.Fprintln(&placements, parent.Placement, parent.Column)
			}
		}
	}
	built, kept := st.scatters[placements.String()]
	if !kept {
		built.GenericPlan, built.err = r.build(st, false)
		if built.err == nil && !built.Views && !built.UserFunctions { // those reach tables that it does not name
			st.scatters[placements.String()] = built
		}
	}
	if built.err != nil {
		return outcome{}, built.err
	}
	if mayGuess && built.Unique != nil {
		return onShardsOf(1), nil
	}
	return scattered(st, route, built.GenericPlan), nil
}

func (r router) declare(st *statement, route *plan.Route) (outcome, error) {
	_, query := st.text.CutCursor()
	if st = analyze([]byte(query), st.params.Values, st.session); st == nil {
		return outcome{}, errUnknown
	}
	built, err := r.build(st, true)
	if err != nil {
		return outcome{}, err
	}
	return scattered(st, route, built), nil
}

// scattered returns the outcome of a plan. Each shard that can have rows of any part runs all parts.
func scattered(st *statement, route *plan.Route, built *scatter.GenericPlan) outcome {
	o := outcome{scattered: 1, reason: route.Reason}
	if route.Target == plan.ByKey {
		o.reason = "it names several shard keys"
	}
	if built.Staged() { // it runs as several statements, of which two are counted
		o.home, o.other = 2, 2
		return o
	}
	var reader bind.KeyReader
	each := onShardsOf(1)
	for i := range built.Parts {
		reader.Reset(&st.text, &st.params, true)
		keys, confined := built.Parts[i].Keys(&reader, nil)
		if part := onShardsOf(len(keys)); !confined || route.Target == plan.ByKey {
			each = outcome{home: 1, other: 1}
		} else if part.home > each.home {
			each = part
		}
	}
	if o.add(each, float64(len(built.Parts))); built.Final != nil {
		o.home++
	}
	return o
}

var errUnknown = errors.New("the statement cannot be rehearsed")

// build answers the planner's questions without a server. A type only decides whether the shards begin an aggregate,
// and so changes no figure.
func (r router) build(st *statement, onServer bool) (*scatter.GenericPlan, error) {
	in := scatter.Request{Text: &st.text, Schema: r.schema, Path: st.session.SearchPath, OnServer: onServer}
	in.Whole = onServer
	for {
		built, questions, err := scatter.Build(in)
		if built != nil || err != nil {
			return built, err
		}
		for _, q := range questions {
			definition, known := r.views[q.Schema+"."+q.Name]
			if q.Kind == scatter.ViewQuestion && !known {
				return nil, errUnknown
			}
			in.Answers = append(in.Answers, scatter.Answer{Question: q, Definition: definition, Type: q.Likely})
		}
	}
}

// lookup takes a name of plan.Reach.
func (r router) lookup(st *statement, name string) bind.Relation {
	schema, table, qualified := strings.Cut(name, ".")
	if !qualified {
		schema, table = "", name
	}
	found, _ := r.schema.Lookup(st.session.SearchPath, schema, table)
	return found
}
