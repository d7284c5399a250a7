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

// For so long an answer of the shards stands. A sequence that is apart stays so for many more values than that.
const (
	apartFor    = 10 * time.Second
	notApartFor = time.Second
)

// Apart knows which sequences an operator has set apart, so that code may draw from each shard's own copy.
type Apart map[string]apartness

type apartness struct {
	apart  bool
	shards int // that were asked
	until  time.Time
}

// ReadCatalogs has a session of the sidecar's own run a query of one value. With nil, no sequence counts as apart.
type ReadCatalogs func(shard, sql string) ([]byte, error)

// Require returns 0A000 unless the sequence of each of some needs is apart.
func (known Apart) Require(needs []bind.Code, t *topology.Topology, now time.Time, read ReadCatalogs) error {
	for _, need := range needs {
		a := known[need.Uses]
		shards := len(t.Shards)
		if now.After(a.until) || a.shards != shards {
			// Other clients go on by the last answer meanwhile, and so does this one if a shard is down.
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
