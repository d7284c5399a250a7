package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"ringside/cmd/ringside/internal/adminclient"
	"ringside/internal/display"
	"ringside/internal/each"
	"ringside/sidecar/admin"
	"ringside/sidecar/topology"
)

type statusCmd struct{ queryFlags }

// clusterStatus is what status and cluster upgrade print.
type clusterStatus struct {
	Headline string   `json:"headline,omitempty"`
	Cluster  string   `json:"cluster"`
	Format   int      `json:"format"`
	Epoch    uint64   `json:"epoch"`
	Summary  string   `json:"summary"`
	Problems []string `json:"problems"`
	Warnings []string `json:"warnings,omitempty"` // they do not make the command fail
	// The same problems and warnings, field by field.
	ProblemDetails []admin.Problem `json:"problem_details,omitzero"`
	WarningDetails []admin.Problem `json:"warning_details,omitzero"`
}

func statusOf(p admin.Progress) clusterStatus {
	return clusterStatus{
		Cluster: p.Cluster, Format: p.Format, Epoch: p.Epoch, Summary: p.Summary,
		Problems: append([]string{}, p.Problems...), // [] in JSON, not null
	}
}

// Run says what is wrong in the cluster, and fails if anything is.
func (c *statusCmd) Run(ctx context.Context, env *environment, client *adminclient.Client) error {
	progress, noProgress := client.Progress(ctx)
	s := statusOf(progress.Value)
	if noProgress == nil && s.Format == 0 {
		return errors.New("the sidecar that was asked is of a build without `status`: ask another one with --admin")
	}
	if _, starting := errors.AsType[adminclient.UnavailableError](noProgress); noProgress != nil && !starting {
		return noProgress
	}
	answer, err := client.Status(ctx) // a sidecar without a topology says why it has none
	if err != nil || noProgress != nil && len(answer.Value.Problems) == 0 {
		return cmp.Or(noProgress, err)
	}
	s.Headline, s.ProblemDetails, s.WarningDetails = answer.Value.Headline, answer.Value.Problems, answer.Value.Warnings
	s.Problems, s.Warnings = linesOf(s.ProblemDetails), linesOf(s.WarningDetails)
	if len(s.Problems) == 0 {
		s.addMoves(ctx, client)
	}
	if c.JSON {
		err = encodeJSON(env.stdout, s)
	} else {
		_, err = fmt.Fprint(env.stdout, s.text())
	}
	if err == nil && len(s.Problems) > 0 {
		err = fmt.Errorf("not all is well: %d to fix", len(s.Problems))
	}
	return err
}

// movesWithin bounds the wait for the moves, since the catalog may have failed too recently to be a problem yet.
const movesWithin = time.Second

// addMoves adds the moves and pins that are under way to the summary, which the sidecar makes without the catalog.
func (s *clusterStatus) addMoves(ctx context.Context, client *adminclient.Client) {
	ctx, cancel := context.WithTimeout(ctx, movesWithin)
	defer cancel()
	moves, _ := client.Moves(ctx) // after an error there are none
	parts := adminclient.OpenMoves(moves.Value)
	if s.Summary != "" {
		parts = append(parts, s.Summary)
	}
	s.Summary = strings.Join(parts, "; ")
}

func linesOf(problems []admin.Problem) []string {
	return each.Map(problems, admin.Problem.String)
}

func (s *clusterStatus) text() string {
	var b strings.Builder
	line := func(label, text string) { b.WriteString(label + display.Printable(display.OneLine(text)) + "\n") }
	list := func(label string, problems []admin.Problem) {
		for _, p := range problems {
			if line("\n"+label, p.Statement()); p.Cure != "" {
				line("  fix: ", p.Cure)
			}
		}
	}
	line("", s.Headline)
	list("- ", s.ProblemDetails)
	list("warning: ", s.WarningDetails)
	if len(s.Problems)+len(s.Warnings) > 0 {
		b.WriteString("\n")
	}
	switch {
	case s.Format == 0:
		line("", "the sidecar has no topology yet")
	case s.Cluster == "":
		line("", fmt.Sprintf("cluster without an id, format %d, epoch %d", s.Format, s.Epoch))
	default:
		line("", fmt.Sprintf("cluster %s, format %d, epoch %d", s.Cluster, s.Format, s.Epoch))
	}
	switch {
	case s.Format == topology.Format1:
		line("", "`ringside cluster upgrade` gives it an id, and modes for plain keys")
	case s.Format == topology.Format2 && s.Cluster != "":
		line("", "`ringside cluster upgrade` lets it cache the results of SQL")
	case s.Format == topology.Format3 && s.Cluster != "":
		line("", "`ringside cluster upgrade` seals cached results, and keeps more of them through writes")
	}
	if s.Summary != "" && len(s.Problems) == 0 {
		line("under way: ", s.Summary)
	}
	return b.String()
}

// knownProblems returns the cluster's status for tables of servers. A sidecar of an older build has none, and the
// tables then show the states of the topology alone.
func knownProblems(ctx context.Context, client *adminclient.Client) admin.Status {
	answer, _ := client.Status(ctx)
	return answer.Value
}
