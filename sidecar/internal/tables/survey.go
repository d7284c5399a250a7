package tables

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"ringside/internal/each"
	"ringside/ring"
	"ringside/shard/origin"
	"ringside/sidecar/internal/fitness"
	"ringside/sidecar/topology"
)

// Survey is what the shards say of one table.
type Survey struct {
	origin.TableFacts // on the home shard, but Estimate counts all shards

	Elsewhere        []string // the other shards that have rows of it
	GuardedElsewhere bool     // another shard has a guard on it
	// Astray says that the home shard has rows whose shard keys, by the column that was asked about, others own. It
	// comes from a sample, so false proves nothing.
	Astray bool
	// Err is set if some of the other shards did not answer.
	Err error
}

// Survey asks all shards of t about tables. It fails if the home shard does not answer.
func (r *Registry) Survey(ctx context.Context, t *topology.Topology, queries []origin.TableQuery) ([]Survey, error) {
	unsampled := make([]origin.TableQuery, len(queries))
	for i, q := range queries {
		unsampled[i].Table = q.Table
	}
	home := t.ShardIndex(t.Home())
	answers, errs := make([][]origin.TableFacts, len(t.Shards)), make([]error, len(t.Shards))
	each.Parallel(t.Shards, func(i int, sh topology.Shard) {
		asked := unsampled
		if i == home && !t.HomeOwnsAll() {
			asked = queries
		}
		if answers[i], errs[i] = origin.InspectTables(ctx, r.DSN(sh), asked); errs[i] != nil {
			errs[i] = fmt.Errorf("shard %s: %w", sh.Name, errs[i])
		}
	})
	if errs[home] != nil {
		return nil, errs[home]
	}
	return joinAnswers(t, answers, errs), nil
}

// surveysOf is Survey for the tables of a reading.
func surveysOf(t *topology.Topology, reading *fitness.Reading) []Survey {
	answers := each.Map(t.Shards, func(sh topology.Shard) []origin.TableFacts { return reading.Tables(sh.Name) })
	return joinAnswers(t, answers, make([]error, len(t.Shards)))
}

// joinAnswers takes the answers or the error of each shard of t. Pure.
func joinAnswers(t *topology.Topology, answers [][]origin.TableFacts, errs []error) []Survey {
	home, hasher := t.ShardIndex(t.Home()), ring.NewHasher()
	surveys := make([]Survey, len(answers[home]))
	for n := range surveys {
		s := &surveys[n]
		s.TableFacts, s.Err = answers[home][n], errors.Join(errs...)
		s.Astray = slices.ContainsFunc(s.Sample, func(key string) bool {
			return int(t.ShardOf([]byte(key), hasher.Vnode([]byte(key)))) != home
		})
		for i, sh := range t.Shards {
			if i == home || errs[i] != nil {
				continue
			}
			s.GuardedElsewhere = s.GuardedElsewhere || answers[i][n].GuardedBy != ""
			if answers[i][n].HasRows {
				s.Elsewhere, s.Estimate = append(s.Elsewhere, sh.Name), s.Estimate+answers[i][n].Estimate
			}
		}
	}
	return surveys
}

// onlyOnHome reports whether it is known that no other shard has a row of the table.
func (s *Survey) onlyOnHome() bool { return s.Err == nil && len(s.Elsewhere) == 0 }
