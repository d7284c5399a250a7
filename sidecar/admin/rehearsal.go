package admin

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"strings"
)

const formsPath = "/statements/forms"

// StatementForms is the answer of /statements/forms: the queries that the SQL ports have sent to shards since their
// sidecars started, as a rehearsal needs them.
type StatementForms struct {
	Calls   uint64          `json:"calls"`   // of all statements but DDL
	Queries uint64          `json:"queries"` // the calls of all forms, also of those that are not listed
	Forms   []StatementForm `json:"forms"`   // the most frequent first
	Silent  []string        `json:"silent"`  // live sidecars that did not answer
}

// StatementForm is the queries that differ only in their values, and in the lengths of long lists.
type StatementForm struct {
	Text       string   `json:"text"` // valid SQL, with stand-ins for all literals and parameters
	SearchPath []string `json:"search_path"`
	Calls      uint64   `json:"calls"`
}

// MergeForms adds up the forms of several sidecars.
func MergeForms(answers map[string]StatementForms, silent []string) StatementForms {
	merged := StatementForms{Forms: []StatementForm{}, Silent: append([]string{}, silent...)}
	at := map[string]int{}
	for _, name := range slices.Sorted(maps.Keys(answers)) {
		merged.Calls, merged.Queries = merged.Calls+answers[name].Calls, merged.Queries+answers[name].Queries
		for _, f := range answers[name].Forms {
			key := f.Text + "\x00" + strings.Join(f.SearchPath, "\x00")
			if i, known := at[key]; known {
				merged.Forms[i].Calls += f.Calls
			} else {
				f.SearchPath = append([]string{}, f.SearchPath...) // [] in JSON, not null
				at[key], merged.Forms = len(merged.Forms), append(merged.Forms, f)
			}
		}
	}
	slices.SortFunc(merged.Forms, func(a, b StatementForm) int {
		return cmp.Or(cmp.Compare(b.Calls, a.Calls), cmp.Compare(a.Text, b.Text))
	})
	return merged
}

// Rehearsal is what the recorded statements would come to on two shards of equal weight.
type Rehearsal struct {
	// Missing says why there are no figures; empty: there are.
	Missing string   `json:"missing,omitempty"`
	Calls   uint64   `json:"calls"`            // of all statements but DDL
	Covered float64  `json:"covered"`          // the share of the queries that was routed; they stand for the others
	Silent  []string `json:"silent,omitempty"` // sidecars whose statements are left out

	// These are shares of Calls, from 0 to 1.
	Sharded   float64 `json:"sharded"`   // would use a sharded table
	Scattered float64 `json:"scattered"` // would take the routes streamed and gathered
	Refused   float64 `json:"refused"`

	// HomeLoad and OtherLoad are the queries that each shard would get for each one that the home shard gets today.
	HomeLoad  float64 `json:"home_load"`
	OtherLoad float64 `json:"other_load"`
	Relieves  bool    `json:"relieves"` // the home shard would get at least a tenth fewer

	Refusals []RehearsedStatement `json:"refusals"` // all, the most frequent first
	Scatters []RehearsedStatement `json:"scatters"` // the most frequent ones
}

// RehearsedStatement is a shape of which calls would be refused or scattered.
type RehearsedStatement struct {
	Text   string `json:"text"`  // without literals, parameters and comments
	Calls  uint64 `json:"calls"` // of the recorded ones
	Reason string `json:"reason"`
}

// serveForms is /statements/forms.
func (s *Server) serveForms(w http.ResponseWriter, r *http.Request) {
	s.serveShards(w, r, statementsWithin, func(ctx context.Context) (any, error) {
		if s.deps.Forms == nil {
			return nil, errNotOffered
		}
		return s.deps.Forms(ctx), nil
	})
}
