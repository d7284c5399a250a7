package scatter

import (
	"fmt"
	"strings"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// Input is a Request for one execution, with the means to answer its questions and to fill its holes.
type Input struct {
	SQL    string
	Schema *bind.Schema
	Path   []string

	Confine            func(key, vnode string) string
	View               func(schema, name string) (string, error)
	Now, StatementTime func() (string, error)
	Describe           func(sql string) ([]uint32, error)
}

// Plan is a GenericPlan that is filled for one execution.
type Plan struct {
	Parts  []struct{ SQL string }
	Final  func(relations []string) string
	Order  []SortKey
	Bounds string
	Views  bool
}

// New builds and fills a plan. The error is that of Build, or one of a callback.
func New(in Input) (*Plan, error) {
	var text syntax.Scanned
	if _, err := new(syntax.Scanner).Next([]byte(in.SQL), &text); err != nil {
		return nil, err
	}
	r := Request{Text: &text, Schema: in.Schema, Path: in.Path, OnServer: true}
	f := Fill{Text: &text, Confine: in.Confine, Now: "null", StatementTime: "null"}
	for {
		generic, questions, err := Build(r)
		if err != nil {
			return nil, err
		} else if generic != nil {
			return in.fill(generic, f)
		}
		for _, q := range questions {
			a, err := in.answer(q, &f)
			if err != nil {
				return nil, err
			}
			r.Answers = append(r.Answers, a)
		}
	}
}

func (in Input) answer(q Question, f *Fill) (a Answer, err error) {
	if a.Question = q; q.Kind == ViewQuestion {
		a.Definition, err = in.View(q.Schema, q.Name)
		return a, err
	}
	types, err := in.Describe(filled(q.Select, f))
	if err == nil && len(types) != 1 {
		err = fmt.Errorf("the server described %d columns instead of one", len(types))
	}
	if err == nil {
		a.Type = types[0]
	}
	return a, err
}

func (in Input) fill(generic *GenericPlan, f Fill) (_ *Plan, err error) {
	if generic.UsesNow {
		f.Now, err = in.Now()
	}
	if generic.UsesStatementTime && err == nil {
		f.StatementTime, err = in.StatementTime()
	}
	if err != nil {
		return nil, err
	}
	p := &Plan{Order: generic.Order, Views: generic.Views}
	for _, part := range generic.Parts {
		p.Parts = append(p.Parts, struct{ SQL string }{filled(part.SQL, &f)})
	}
	if generic.BoundsSQL != nil {
		p.Bounds = filled(*generic.BoundsSQL, &f)
	}
	if generic.Final != nil {
		p.Final = func(relations []string) string {
			names, pairs := newMarkers(), []string{}
			f.Parts = nil
			for i, relation := range relations {
				name := "SELECT * FROM " + names.part(i)
				f.Parts, pairs = append(f.Parts, name), append(pairs, "("+name+")", "("+relation+")")
			}
			return strings.NewReplacer(pairs...).Replace(filled(*generic.Final, &f))
		}
	}
	return p, nil
}

// filled returns a short statement as the printer writes it.
func filled(t Template, f *Fill) string {
	const short = 4096
	sql := string(t.Append(nil, f))
	if len(sql) > short {
		return sql
	}
	if tree, err := syntax.Parse(sql); err == nil {
		if printed, err := syntax.Deparse(tree); err == nil {
			return printed
		}
	}
	return sql
}
