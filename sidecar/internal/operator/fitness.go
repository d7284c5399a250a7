package operator

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"ringside/internal/check"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/fitness"
	"ringside/sidecar/topology"
)

// restAfterInspection is how many times as long as a look at the shards' tables has taken its result is used. So a
// page that stays open keeps a database with thousands of tables busy for a small share of the time only.
const restAfterInspection = 10

// fitnessWatch shares the findings of the rules among the callers of /status. The zero value is ready for use. Safe for
// concurrent use.
type fitnessWatch struct {
	found shared[findings]
	took  atomic.Int64 // by the last look, in nanoseconds
}

func (w *fitnessWatch) get(ctx context.Context, in *fitness.Inspector, t *topology.Topology) findings {
	maxAge := min(max(inspectEvery, restAfterInspection*time.Duration(w.took.Load())), time.Minute)
	return w.found.get(ctx, t.Epoch, maxAge, func() findings {
		begun := time.Now()
		defer func() { w.took.Store(int64(time.Since(begun))) }()
		return fitnessFindings(in.Status(context.Background(), t))
	})
}

// fitnessFindings reports as problems the faults that affect statements now, and the others as warnings. Pure.
func fitnessFindings(faults []fitness.Fault) (f findings) {
	for _, fault := range faults {
		p := admin.Problem{
			Kind: admin.ShardUnfit, Subject: fault.Shard, What: fmt.Sprintf("shard %s: %s", fault.Shard, fault.Message),
			Cure: fixOf(fault.Finding),
		}
		if fault.Kind == check.RolesDiffer {
			f.addRoleProblem(p, fault.Level)
			continue
		}
		if fault.Kind == check.Differs {
			p.Kind, p.What, p.Cure = admin.ShardColumns, fault.Message, "run the same migration on every shard"
		}
		if fault.Kind == check.Code || fault.Kind == check.DrawsNumbers {
			p.Kind, p.Subject, p.What = admin.SQLCode, fault.Table+"/"+fault.Object, fault.Message
		}
		if fault.Kind == check.Unprobed {
			p.Detail = "writes that give it a new value are refused, and so are moves"
		}
		switch fault.Level {
		case check.Wrong:
			f.add(p)
		case check.Conditional:
			p.Detail = "it sees only its shard, so its results may be wrong, and `ringside cluster upgrade` is refused"
			f.warn(p)
		default:
			p.Detail = "no rows can move meanwhile"
			f.warn(p)
		}
	}
	return f
}

// fixOf returns the fix of a finding for a table that is in use. Some fixes of package check name no command, because
// they also explain why a command or a migration is refused. Pure.
func fixOf(found check.Finding) string {
	detach := "run " + check.DetachCommand(found.Table) + " (which deletes the copies of a reference table)"
	switch {
	case found.Kind == check.NotATable:
		return "make it an ordinary, logged table again, or " + detach
	case found.Kind == check.OtherGuard && found.Object == "":
		return detach + ", then shard it by the column that placed its rows, or make it a reference table"
	}
	return found.Cure
}
