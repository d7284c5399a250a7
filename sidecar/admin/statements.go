package admin

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"time"

	"ringside/sidecar/admin/internal/payload"
)

const (
	statementsPath   = "/statements"
	statementsShown  = 20
	statementsLimit  = 100
	statementsOnPage = 10
	statementsWithin = 2 * time.Second
	// The page asks all the time, and so for less.
	statementsFresh, statementsFreshOnPage = time.Second, 4 * time.Second
)

// StatementOrder is what statements are ranked by.
type StatementOrder string

// The orders.
const (
	ByTime   StatementOrder = "time"
	ByCalls  StatementOrder = "calls"
	ByErrors StatementOrder = "errors"
)

// Statements is the answer of /statements: what the SQL ports have run since their sidecars started.
type Statements struct {
	By         StatementOrder `json:"by"`
	All        StatementSums  `json:"all"` // also of the shapes that are not listed
	Statements []Statement    `json:"statements"`
	Sidecars   int            `json:"sidecars"` // how many answered
	Silent     []string       `json:"silent"`   // live sidecars that did not
}

// Statement is the statements of one shape.
type Statement = payload.Statement

// StatementSums are the sums over some statements.
type StatementSums = payload.StatementSums

// StatementQuestion asks a sidecar for its first N shapes.
type StatementQuestion struct {
	By StatementOrder `json:"by"`
	N  int            `json:"n"`
}

func addSums(s *StatementSums, o StatementSums) {
	s.Calls, s.Errors, s.Rows = s.Calls+o.Calls, s.Errors+o.Errors, s.Rows+o.Rows
	s.Hits, s.Misses = s.Hits+o.Hits, s.Misses+o.Misses
	s.TimeMS, s.LongestMS, s.SavedMS = s.TimeMS+o.TimeMS, max(s.LongestMS, o.LongestMS), s.SavedMS+o.SavedMS
	if s.HitRatio = unknown; s.Hits+s.Misses > 0 {
		s.HitRatio = float64(s.Hits) / float64(max(s.Calls, s.Hits))
	}
}

// Top returns what q asks for. It reorders the statements of s.
func (s Statements) Top(q StatementQuestion) Statements {
	slices.SortFunc(s.Statements, func(a, b Statement) int {
		first := 0
		switch q.By {
		case ByCalls:
			first = cmp.Compare(b.Calls, a.Calls)
		case ByErrors:
			first = cmp.Compare(b.Errors, a.Errors)
		}
		return cmp.Or(first, cmp.Compare(b.TimeMS, a.TimeMS), cmp.Compare(a.ID, b.ID))
	})
	if q.By == ByErrors {
		s.Statements = slices.DeleteFunc(s.Statements, func(one Statement) bool { return one.Errors == 0 })
	}
	s.By, s.Statements = q.By, s.Statements[:min(max(q.N, 0), len(s.Statements))]
	return s
}

// mergeStatements adds up the answers of the sidecars.
func mergeStatements(answers map[string]Statements, silent []string) Statements {
	merged := Statements{Statements: []Statement{}, Sidecars: len(answers), Silent: append([]string{}, silent...)}
	merged.All.HitRatio = unknown
	at := map[string]int{}
	mostMisses := map[string]uint64{} // by shape, among the sidecars that name an invalidating table
	for _, name := range slices.Sorted(maps.Keys(answers)) {
		addSums(&merged.All, answers[name].All)
		for _, s := range answers[name].Statements {
			if _, ok := at[s.ID]; !ok {
				at[s.ID] = len(merged.Statements)
				merged.Statements = append(merged.Statements, Statement{ID: s.ID, Text: s.Text, Routes: map[string]uint64{}})
			}
			sum := &merged.Statements[at[s.ID]]
			addSums(&sum.StatementSums, s.StatementSums)
			for route, calls := range s.Routes {
				sum.Routes[route] += calls
			}
			sum.SQLState, sum.Refused = cmp.Or(sum.SQLState, s.SQLState), cmp.Or(sum.Refused, s.Refused)
			sum.NotCached = cmp.Or(sum.NotCached, s.NotCached)
			if s.NotOnReplicaAt > sum.NotOnReplicaAt {
				sum.NotOnReplica = s.NotOnReplica
				sum.NotOnReplicaAt = s.NotOnReplicaAt
			}
			sum.NarrowedBy = cmp.Or(sum.NarrowedBy, s.NarrowedBy)
			if s.InvalidatedBy != "" && s.Misses > mostMisses[s.ID] {
				sum.InvalidatedBy = s.InvalidatedBy
				mostMisses[s.ID] = s.Misses
			}
		}
	}
	return merged
}

// statementLists are the cluster's statements, as the requests share them.
type statementLists struct {
	byOrder map[StatementOrder]*shared[Statements]
	page    *shared[Statements]
}

func (s *Server) newStatementLists() statementLists {
	list := func(by StatementOrder, n int, fresh time.Duration) *shared[Statements] {
		return newShared(func(ctx context.Context) (Statements, error) {
			merged := mergeStatements(nil, nil)
			if s.deps.Statements != nil {
				// A shape may be among the cluster's first n, and yet further down on some sidecars.
				merged = mergeStatements(s.deps.Statements(ctx, StatementQuestion{By: by, N: n + 40}))
			}
			return merged.Top(StatementQuestion{By: by, N: n}), nil
		}, statementsWithin, fresh, s.log)
	}
	lists := statementLists{
		byOrder: map[StatementOrder]*shared[Statements]{}, page: list(ByTime, statementsOnPage, statementsFreshOnPage),
	}
	for _, by := range []StatementOrder{ByTime, ByCalls, ByErrors} {
		lists.byOrder[by] = list(by, statementsLimit, statementsFresh)
	}
	return lists
}

// serveStatements is /statements?by=time&n=20.
func (s *Server) serveStatements(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	list := s.statements.byOrder[cmp.Or(StatementOrder(query.Get("by")), ByTime)]
	if list == nil {
		writeError(w, r, http.StatusBadRequest, "by is %q: it must be time, calls or errors", query.Get("by"))
		return
	}
	n, err := strconv.Atoi(cmp.Or(query.Get("n"), strconv.Itoa(statementsShown)))
	if err != nil || n < 1 || n > statementsLimit {
		writeError(w, r, http.StatusBadRequest, "n is %q: it must be a number from 1 to %d", query.Get("n"), statementsLimit)
		return
	}
	if s.current(w, r) == nil {
		return
	}
	answer, recent, err := list.get(r.Context())
	if !recent {
		writeError(w, r, http.StatusServiceUnavailable, "no statements: %v", cmp.Or(err, r.Context().Err()))
		return
	}
	answer.Statements = answer.Statements[:min(n, len(answer.Statements))]
	writeJSON(w, r, answer)
}
