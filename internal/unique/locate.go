package unique

import (
	"encoding/json"
	"slices"
)

// Proposed is the rows of an INSERT ... ON CONFLICT, as ringside.proposed_rows has computed them.
type Proposed struct {
	Rows     json.RawMessage `json:"rows"`
	Arbiters []string        `json:"arbiters"` // the names of the indexes; none: all

	Table   string   `json:"-"` // quoted
	Columns []string `json:"-"`
	Keys    [][]byte `json:"-"` // the shard key of each row; nil for NULL
}

// Decides reports whether ON CONFLICT acts on a violation.
func (p *Proposed) Decides(v *Violation) bool {
	return len(p.Arbiters) == 0 || slices.ContainsFunc(p.Arbiters, func(name string) bool {
		return name == v.Constraint || v.Schema+"."+name == v.Index
	})
}

// hit is a row that a proposed one conflicts with.
type hit struct {
	Row    int    `json:"row"`
	Key    string `json:"key"`    // its shard key
	Counts bool   `json:"counts"` // it is no copy of a move

	shard string
}

// Locate returns for each proposed row the shard key of the row that it will conflict with, or else its own. So the row
// must be sent to the shard of that key, whose server then acts as a single one would. owner gives that shard.
//
// The result is a guess, since other writers go on. The check after the statement shows whether it was right.
func (s *Scope) Locate(caller Caller, p *Proposed, owner func(key []byte) string) ([][]byte, error) {
	calls := make([]Call, len(s.Shards))
	for i, shard := range s.Shards {
		calls[i] = s.call(shard, Either, request{
			Op: "locate", Arbiters: p.Arbiters, Pairs: i == 0 && len(p.Keys) > 1,
			Batches: []batch{{Table: p.Table, Columns: p.Columns, Rows: p.Rows}},
		})
	}
	answers, err := s.cluster.askUnblocked(caller, calls)
	if err != nil {
		return nil, err
	}
	var hits []hit
	for i, a := range answers {
		for _, h := range a.Hits {
			h.shard = calls[i].Shard
			hits = append(hits, h)
		}
	}
	return direct(p.Keys, hits, answers[0].Pairs, owner)
}

// direct goes through the rows in order, as a server does: one that has met a conflict is not there for later ones.
func direct(own [][]byte, hits []hit, pairs [][2]int, owner func(key []byte) string) ([][]byte, error) {
	keys, conflicts := slices.Clone(own), make([]bool, len(own))
	for _, h := range hits {
		if h.Counts && (!conflicts[h.Row] || h.Key == string(own[h.Row])) {
			keys[h.Row], conflicts[h.Row] = []byte(h.Key), true
		}
	}
	slices.SortStableFunc(pairs, func(a, b [2]int) int { return a[1] - b[1] })
	for _, pair := range pairs {
		if earlier, later := pair[0], pair[1]; !conflicts[earlier] && !conflicts[later] && keys[earlier] != nil {
			keys[later], conflicts[later] = keys[earlier], true
		}
	}
	for _, h := range hits {
		if !h.Counts && !conflicts[h.Row] && own[h.Row] != nil && owner(own[h.Row]) == h.shard {
			return nil, &MovedError{h.shard, "the value is still in the copy of a row that is moving"}
		}
	}
	return keys, nil
}
