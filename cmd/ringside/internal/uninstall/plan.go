package uninstall

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ringside/internal/deployment"
	"ringside/internal/display"
	"ringside/internal/each"
)

// Plan is what uninstalling would do. Its texts are for people, and show no password.
type Plan struct {
	Places      []Place  // those that hold something to remove, in the order of the work
	Left        []string // what is left although it may look like ringside's
	Whereabouts []string // where the rows and the plain keys are
	Warnings    []string // what an operator may want to do first
	Refusals    []string // each cause with its cure

	deployment *deployment.Deployment
}

// Place is a cache server, a database or data_dir.
type Place struct {
	Name  string
	Steps []Step
}

// Step removes one thing. It may be repeated.
type Step struct {
	What string
	do   func(ctx context.Context) error
}

// Survey returns the plan for the cluster of a configuration. It changes nothing. A server that cannot be read is one
// of the plan's refusals; the error is that of ctx.
func Survey(ctx context.Context, d *deployment.Deployment) (*Plan, error) {
	s := newSurvey(d)
	defer s.close(ctx)
	s.run(ctx)
	return &s.plan, ctx.Err()
}

// Err returns the refusals as one error; nil if there are none.
func (p *Plan) Err() error {
	if len(p.Refusals) == 0 {
		return nil
	}
	return errors.New("nothing was changed:\n  - " + strings.Join(p.Refusals, "\n  - "))
}

// Run carries out a plan, and calls done for each place that it has finished. The plan may be old by now, so Run
// surveys again, and refuses if it would remove anything that the plan does not show.
func (p *Plan) Run(ctx context.Context, done func(place string)) error {
	if err := p.Err(); err != nil {
		return err
	}
	s := newSurvey(p.deployment)
	defer s.close(ctx)
	s.run(ctx)
	if s.plan.Err() == nil {
		s.lockDatabases(ctx)
	}
	if err := errors.Join(ctx.Err(), s.plan.Err()); err != nil {
		return err
	}
	if place, what := s.plan.beyond(p); what != "" {
		return fmt.Errorf("nothing was changed: %s has got %s since the plan was made: run the command again",
			place, what)
	}
	for _, place := range s.plan.Places {
		if err := s.empty(ctx, place); err != nil {
			return fmt.Errorf("%s: %w\nuninstalling is not complete: run the command again to finish it",
				place.Name, err)
		}
		done(place.Name)
	}
	return nil
}

// empty runs the steps of a place. A sidecar that starts meanwhile installs anew, so each step looks for one first, and
// the last one is followed by another look.
func (s *survey) empty(ctx context.Context, place Place) error {
	for _, step := range place.Steps {
		if err := s.checkNoSidecar(ctx); err != nil {
			return err
		}
		if err := step.do(ctx); err != nil {
			return fmt.Errorf("removing %s: %s", step.What, display.OneLine(err.Error()))
		}
	}
	return s.checkNoSidecar(ctx)
}

// beyond returns a step of p that shown lacks; empty texts if there is none.
func (p *Plan) beyond(shown *Plan) (place, what string) {
	for _, now := range p.Places {
		known, _ := each.Find(shown.Places, func(was Place) bool { return was.Name == now.Name })
		for _, step := range now.Steps {
			if !slices.ContainsFunc(known.Steps, func(was Step) bool { return was.What == step.What }) {
				return now.Name, step.What
			}
		}
	}
	return "", ""
}

func (p *Plan) add(name string, steps []Step) {
	if len(steps) > 0 {
		p.Places = append(p.Places, Place{name, steps})
	}
}

func (p *Plan) refuse(format string, args ...any) { addLine(&p.Refusals, format, args...) }
func (p *Plan) leave(format string, args ...any)  { addLine(&p.Left, format, args...) }
func (p *Plan) tell(format string, args ...any)   { addLine(&p.Whereabouts, format, args...) }
func (p *Plan) warn(format string, args ...any)   { addLine(&p.Warnings, format, args...) }

func addLine(list *[]string, format string, args ...any) {
	*list = each.AppendNew(*list, display.OneLine(fmt.Sprintf(format, args...)))
}

// some names the first few of a list.
func some(names []string) string {
	const shown = 5
	if len(names) <= shown {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
}
