package admin

import (
	"fmt"
	"strings"
)

// level says how well something is. Its values are classes of the page's styles; the empty one has no color.
type level string

const (
	levelGood level = "good"
	levelWarn level = "warn"
	levelBad  level = "bad"
)

// verdict is the top of the page: its first line, and below it each problem and warning with its cure.
type verdict struct {
	Sidecar  string
	Level    level
	Headline string
	Findings []finding
}

// finding is a problem or a warning.
type finding struct {
	mark
	What, Cure string
	Detail     string // continues What, with its own punctuation
}

// Sign tells the level without color.
func (v verdict) Sign() string {
	return map[level]string{levelGood: "✓", levelWarn: "⚠\ufe0e", levelBad: "✕"}[v.Level]
}

// Title is the title of the tab, which is cut off at its end.
func (v verdict) Title() string {
	return fmt.Sprintf("%s %s · %s · ringside", v.Sign(), v.Headline, v.Sidecar)
}

func newVerdict(sidecar string, status Status) verdict {
	v := verdict{Sidecar: sidecar, Level: levelGood, Headline: status.Headline}
	switch n := len(status.Warnings); {
	case len(status.Problems) > 0:
		v.Level = levelBad
	case n == 1:
		v.Level, v.Headline = levelWarn, v.Headline+"; 1 warning"
	case n > 1:
		v.Level, v.Headline = levelWarn, fmt.Sprintf("%s; %d warnings", v.Headline, n)
	}
	for _, p := range status.Problems {
		v.Findings = append(v.Findings, newFinding(mark{levelBad, "problem"}, p))
	}
	for _, p := range status.Warnings {
		v.Findings = append(v.Findings, newFinding(mark{levelWarn, "warning"}, p))
	}
	return v
}

func newFinding(m mark, p Problem) finding {
	rest := strings.TrimPrefix(p.Statement(), p.What)
	return finding{mark: m, What: p.What, Detail: rest, Cure: p.Cure}
}

// startingVerdict stands on the page while the sidecar has no topology.
func startingVerdict(sidecar string) verdict {
	return verdict{Sidecar: sidecar, Level: levelWarn, Headline: "sidecar " + sidecar + " is starting"}
}

// unreachedVerdict is what the page's script shows when the sidecar stops answering. The script adds the detail.
func unreachedVerdict(sidecar string) verdict {
	return verdict{
		Sidecar: sidecar, Level: levelBad, Headline: "sidecar " + sidecar + " does not answer",
		Findings: []finding{{
			mark: mark{levelBad, "problem"}, What: "this page does not reach its sidecar",
			Cure: "check that the sidecar runs, and any tunnel that leads to it; the page keeps asking",
		}},
	}
}
