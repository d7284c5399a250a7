package operator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ringside/shard/origin"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/rows"
	"ringside/sidecar/topology"
)

const (
	// openCommitWait is how long the removal of a shard waits for the two-phase commits that involve it.
	openCommitWait = 4 * time.Second
	openCommitPoll = 100 * time.Millisecond
	// mostDecisions bounds the decisions that it looks at. A shard that has more has others left the next time too.
	mostDecisions = 4096
)

// unresolvedProblem reports an overdue two-phase commit.
func unresolvedProblem(u rows.Unresolved) admin.Problem {
	p := admin.Problem{Kind: admin.ShardOrphan, Subject: u.Shard}
	if u.Branch == "" {
		p.What = "a commit that shard " + u.Shard + " has decided is not complete"
		p.Detail = fmt.Sprintf("cached copies of its rows may be stale: %v", u.Err)
		p.Cure = "bring back the server that the error names, or allow what it refuses; sidecars keep retrying"
		return p
	}
	p.What = "a prepared transaction on shard " + u.Shard + " cannot be finished"
	p.Detail = fmt.Sprintf("'%s' keeps its rows locked, and holds up moves and changes of the ring: %v", u.Branch, u.Err)
	if u.Count > 1 {
		p.Detail += fmt.Sprintf(" (and %d more)", u.Count-1)
	}
	byHand := fmt.Sprintf("if ringside.decision of shard %s had the id in that name, COMMIT PREPARED it and flush "+
		"its keyspaces, else ROLLBACK PREPARED it", u.Decider)
	role, forbidden := errors.AsType[*origin.RoleError](u.Err)
	switch {
	case forbidden && role.Owner != "":
		p.Cure = fmt.Sprintf(`run "grant %s to %s" on shard %s; if %[1]s is a superuser, do not, but as one: %[4]s`,
			role.Owner, role.Role, u.Shard, byHand)
	case forbidden, errors.Is(u.Err, rows.ErrDeciderGone):
		p.Cure = "as a superuser: " + byHand
	case errors.Is(u.Err, origin.ErrUndecided):
		p.Cure = "end the session that has a lock on ringside.decision on shard " + u.Decider
	default:
		p.Cure = fmt.Sprintf("bring shard %s back; if it is lost for good, decide as a superuser: %s", u.Decider, byHand)
	}
	return p
}

// requireNoOpenCommit refuses the removal of a shard that has a prepared branch, or the outcome of one. Under writes
// there are always some, so it waits only for those that it has found first.
func (s *Shards) requireNoOpenCommit(ctx context.Context, name string) error {
	open := s.openCommits(ctx, name)
	for deadline := time.Now().Add(openCommitWait); len(open) > 0; {
		if time.Now().After(deadline) {
			return &topology.Refusal{Reason: fmt.Sprintf("shard %s is needed to complete the two-phase commit %s: "+
				"wait, or do what `ringside status` says", name, open[0])}
		}
		time.Sleep(openCommitPoll)
		still := s.openCommits(ctx, name)
		open = slices.DeleteFunc(open, func(id string) bool {
			_, found := slices.BinarySearch(still, id)
			return !found
		})
	}
	return ctx.Err()
}

// openCommits returns the sorted ids of the two-phase commits that need the named shard. It passes over shards that do
// not answer, or one that is lost for good could never be removed.
func (s *Shards) openCommits(ctx context.Context, name string) (ids []string) {
	t := s.topology.Current()
	for _, sh := range t.Shards {
		if s.Fleet.Down(sh.Name) != nil {
			continue
		}
		branches, _ := s.Fleet.PreparedBranches(ctx, sh.Name, t.ID())
		for _, b := range branches {
			if sh.Name == name || b.Name.Decider == name {
				ids = append(ids, b.Name.ID)
			}
		}
		if sh.Name == name {
			decisions, _ := s.Fleet.Decisions(ctx, name, 0, mostDecisions)
			for _, d := range decisions {
				ids = append(ids, d.ID)
			}
		}
	}
	slices.Sort(ids)
	return ids
}
