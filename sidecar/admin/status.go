package admin

import (
	"fmt"
	"net/http"
	"strings"

	"ringside/sidecar/admin/internal/payload"
)

// Status is the answer of /status: what is wrong in the cluster, as all its sidecars see it.
type Status struct {
	// Headline names the worst problem and counts the others, or is AllIsWell. Warnings do not show in it.
	Headline string    `json:"headline"`
	Problems []Problem `json:"problems"` // the worst first
	Warnings []Problem `json:"warnings"` // what may well be meant, or is over
}

// AllIsWell is the Headline of a cluster without problems.
const AllIsWell = "all is well"

// Problem is one thing that an operator has to see to.
type Problem struct {
	Kind    ProblemKind `json:"kind"`
	Subject string      `json:"subject"`          // the name of the shard, cache server, sidecar and so on; may be empty
	What    string      `json:"what"`             // one short clause that names the subject: "shard s2 is down"
	Detail  string      `json:"detail,omitempty"` // the evidence and the effect
	Cure    string      `json:"cure"`
	// SeenBy names the sidecars that have the problem, if there are others that do not.
	SeenBy []string `json:"seen_by,omitempty"`
}

// NewStatus returns the Status that has these problems, the worst first, and these warnings.
func NewStatus(problems, warnings []Problem) Status {
	s := Status{
		Headline: AllIsWell, Problems: append([]Problem{}, problems...), Warnings: append([]Problem{}, warnings...),
	}
	switch len(problems) {
	case 0:
	case 1:
		s.Headline = problems[0].What
	case 2:
		s.Headline = problems[0].What + "; 1 more problem"
	default:
		s.Headline = fmt.Sprintf("%s; %d more problems", problems[0].What, len(problems)-1)
	}
	return s
}

// Statement is the problem in one line, without its cure.
func (p Problem) Statement() string {
	text := p.What
	if p.Detail != "" {
		text += ": " + p.Detail
	}
	if len(p.SeenBy) > 0 {
		text += " (seen by " + FewNames(p.SeenBy) + ")"
	}
	return text
}

// String is the problem in one line, with its cure.
func (p Problem) String() string {
	if p.Cure == "" {
		return p.Statement()
	}
	return p.Statement() + "; " + p.Cure
}

// FewNames lists the first few names, and counts the rest.
func FewNames(names []string) string {
	const shown = 10
	text := strings.Join(names[:min(len(names), shown)], ", ")
	if len(names) > shown {
		text += fmt.Sprintf(" and %d more", len(names)-shown)
	}
	return text
}

// CacheUsage is the memory, the keys and the load of a cache server, as this sidecar's probes last read them.
type CacheUsage = payload.CacheUsage

const statusPath = "/status"

func (s *Server) serveStatus(w http.ResponseWriter, r *http.Request) {
	if s.deps.Status == nil {
		writeError(w, r, http.StatusNotImplemented, "%v", errNotOffered)
		return
	}
	writeJSON(w, r, s.deps.Status(r.Context()))
}
