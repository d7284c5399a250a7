package sequences

import (
	"encoding/json"
	"fmt"
	"time"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/sidecar/topology"
)

const (
	// apartFor is how long the shards' answer that a sequence is set apart is reused. Such a sequence stays apart for
	// many more values than can be allocated in that time.
	apartFor = 10 * time.Second
	// notApartFor is how long the shards' answer that a sequence is not set apart is reused.
	notApartFor = time.Second
)

// Apart remembers, by the name schema.sequence, whether an operator has set a sequence apart. If so, code may allocate
// from each shard's own copy of it.
type Apart map[string]apartness

// apartness is the shards' last answer on whether one sequence is set apart.
type apartness struct {
	// apart is true if the shards' copies of the sequence give different values.
	apart bool
	// shards is the number of shards that were asked whether their copies of the sequence give different values. They
	// are asked again once the topology has another number of shards.
	shards int
	// until is when the shards must be asked again whether their copies of the sequence give different values.
	until time.Time
}

// ReadCatalogs runs a query that returns one value on a shard, in one of the sidecar's own sessions. If the function is
// nil, no sequence counts as set apart.
type ReadCatalogs func(shard, sql string) ([]byte, error)

// Require returns an error with SQLSTATE 0A000 unless the shards' copies of each needed sequence give different values.
// Each of needs is a trigger, default or function that may call nextval on its own shard's copy. Require asks the
// shards of t through read if it has no recent answer. If that fails, it returns the error of read, unless the last
// answer, from the same number of shards, was that the values differ.
func (known Apart) Require(needs []bind.Code, t *topology.Topology, now time.Time, read ReadCatalogs) error {
	for _, need := range needs {
		a := known[need.Uses]
		shards := len(t.Shards)
		if now.After(a.until) || a.shards != shards {
			// Other clients use the last answer while this one asks the shards. So does this one if a shard is down.
			known[need.Uses] = apartness{a.apart, a.shards, now.Add(notApartFor)}
			if apart, err := askApart(need.Uses, t, read); err == nil {
				a = apartness{apart, shards, now.Add(notApartFor)}
			} else if !a.apart || a.shards != shards {
				delete(known, need.Uses)
				return err
			}
			if a.apart {
				a.until = now.Add(apartFor)
			}
			known[need.Uses] = a
		}
		if !a.apart {
			return exec.RefuseCode(need)
		}
	}
	return nil
}

// askApart reads the state of the named sequence on every shard of t, and reports whether the copies give different
// values.
func askApart(sequence string, t *topology.Topology, read ReadCatalogs) (bool, error) {
	if read == nil {
		return false, nil
	}
	sql := fmt.Sprintf(`select convert_to(coalesce(
		ringside.sequence_state(convert_from(decode('%x', 'hex'), 'UTF8')), 'null')::text, 'UTF8')`, sequence)
	var home pgcatalog.Sequence
	var others []pgcatalog.Sequence
	for _, shard := range t.Shards {
		var state pgcatalog.Sequence
		value, err := read(shard.Name, sql)
		if err == nil {
			err = json.Unmarshal(value, &state)
		}
		switch {
		case err != nil:
			return false, err
		case shard.Name == t.Home():
			home = state
		default:
			others = append(others, state)
		}
	}
	return pgcatalog.Apart(home, others), nil
}
