package operator

import (
	"fmt"

	"ringside/sidecar/admin"
	"ringside/sidecar/internal/sqlstats"
)

// SQL returns the state of the SQL endpoint for /pools, or nil if it is off.
func (r *Reporter) SQL() *admin.SQLEndpoint {
	if r.SQLStats == nil {
		return nil
	}
	s := r.SQLStats()
	sum := s.Sum(sqlstats.AllPools)
	out := &admin.SQLEndpoint{
		InUse: sum.InUse, Idle: sum.Idle, Transactions: s.Total.Transactions, Shed: s.Total.Overloaded,
		Pools: make([]admin.SQLPool, len(s.Pools)),
	}
	out.Clients, out.Waiting = s.CountClients()
	for i, p := range s.Pools {
		out.Pools[i] = admin.SQLPool{
			Shard: p.Shard, User: p.User, InUse: p.InUse, Kept: p.Kept, Idle: p.Idle, Waiting: p.Waiting,
			OldestWaitMS: p.OldestWait.Milliseconds(),
		}
	}
	return out
}

// sqlLoginWarnings reports the users of the SQL endpoint that a shard has lately not let in.
func sqlLoginWarnings(s sqlstats.Snapshot) (all []admin.Problem) {
	for _, p := range s.Pools {
		if p.Refusal != "" {
			all = append(all, admin.Problem{
				Kind: admin.SQLLoginRefused, Subject: p.Shard + "/" + p.User, Detail: p.Refusal,
				What: fmt.Sprintf("shard %s has lately refused the SQL user %s", p.Shard, p.User),
				Cure: "correct the user's password in postgres.users, or its role or pg_hba.conf on that shard; " +
					"`ringside doctor` tries each user",
			})
		}
	}
	return all
}

// sqlWarnings reports that SQL clients have lately been refused for want of sessions.
func sqlWarnings(s sqlstats.Snapshot) []admin.Problem {
	if s.Recent.Overloaded == 0 {
		return nil
	}
	p := admin.Problem{
		Kind: admin.SQLOverloaded, What: "SQL clients have lately been refused for want of sessions",
		Detail: "they get SQLSTATE 53300 if none is free within postgres.query_wait",
		Cure:   "shorten their transactions, or raise the budget with `ringside shard set NAME --max-connections N`",
	}
	if sum := s.Sum(sqlstats.AllPools); 2*sum.Kept > sum.InUse {
		p.Detail += fmt.Sprintf(", and %d of the %d in use stay with their clients", sum.Kept, sum.InUse)
		p.Cure = "have fewer clients use pool_mode session, LISTEN, session locks or temporary tables, or " +
			"raise the budget with `ringside shard set NAME --max-connections N`"
	}
	return []admin.Problem{p}
}

// sqlPolicyWarnings reports the policies for which the SQL endpoint refuses statements.
func sqlPolicyWarnings(s sqlstats.Snapshot) (all []admin.Problem) {
	for _, p := range s.Policies {
		all = append(all, admin.Problem{
			Kind: admin.SQLPolicy, Subject: p.Name, What: p.Fault,
			Detail: "statements that it applies to get SQLSTATE 0A000 on a shard that lacks those rows",
			Cure: "let it read only reference tables and rows of the same shard key; if it does already, give it or " +
				"its function the comment 'ringside: local'",
		})
	}
	return all
}
