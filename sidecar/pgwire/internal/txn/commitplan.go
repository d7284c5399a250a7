package txn

import (
	"cmp"
	"fmt"
	"slices"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/sqlerr"
	"ringside/shard/origin"
)

// This file decides how a transaction with several sessions commits. It is pure.

// branchFacts is what is known of a transaction on one shard when it is to commit.
type branchFacts struct {
	origin.BranchState
	shard   string
	home    bool
	effects bind.Effects
}

// onlyDefines reports whether the client has sent the shard DDL, and no other statement that may write.
func (f branchFacts) onlyDefines() bool {
	return f.effects.Has(bind.Alters) && !f.effects.Has(bind.Writes)
}

// claimToDecide is highest for the branch that most likely cannot be prepared. PostgreSQL prepares no transaction that
// has declared a held cursor, or has used NOTIFY, LISTEN or a temporary table. Only a trigger does any of the
// last three on another shard than the home shard.
func (f branchFacts) claimToDecide() int {
	switch {
	case f.effects.Has(bind.DeclaresCursor) && f.effects.Has(bind.SessionState):
		return 3
	case f.effects.Has(bind.Notifies) && !f.home:
		return 2
	case f.home:
		return 1
	}
	return 0
}

// commitPlan says how the branches that have written commit. All others commit plainly, after them.
type commitPlan struct {
	writers  []int // indexes of branches; the first one decides
	oneByOne bool  // DDL commits without prepared transactions, the first writer last
}

func planCommit(branches []branchFacts) (commitPlan, error) {
	var plan commitPlan
	defines, isDDL, serializable := false, true, false
	for i, f := range branches {
		serializable = serializable || f.Serializable
		if f.Wrote {
			plan.writers = append(plan.writers, i)
			defines = defines || f.effects.Has(bind.Alters)
			isDDL = isDDL && (f.home || f.onlyDefines()) // a migration records itself in a home table
		}
	}
	isDDL = isDDL && defines
	if serializable && len(plan.writers) > 0 && !isDDL {
		return commitPlan{}, sqlerr.Refuse(sqlerr.NotSupported,
			"Keep it to one shard key, or use REPEATABLE READ and lock what it reads.",
			"a SERIALIZABLE transaction cannot write and use several shards: no server sees all of its conflicts")
	}
	slices.SortStableFunc(plan.writers, func(a, b int) int {
		return cmp.Compare(branches[b].claimToDecide(), branches[a].claimToDecide())
	})
	for n, i := range plan.writers {
		var err error
		switch f := branches[i]; {
		case n == 0:
		case !f.HasRoom:
			err = noRoomError{f.shard}
		case f.LackingGrant != "":
			err = sqlerr.Refuse(sqlerr.NotSupported, fmt.Sprintf(`Run "%s" on every shard.`, f.LackingGrant),
				"the transaction has changed several shards, and after a failure no sidecar would be allowed to finish "+
					"its commit on %s", f.shard)
		}
		if err != nil && !isDDL {
			return commitPlan{}, err
		}
		plan.oneByOne = plan.oneByOne || err != nil
	}
	return plan, nil
}

// noRoomError says that a shard cannot prepare another transaction.
type noRoomError struct{ shard string }

func (e noRoomError) Error() string {
	return "the transaction has changed several shards and needs a two-phase commit, which " +
		e.shard + " cannot prepare"
}

// forClient tells a passing lack from a setting that allows no prepared transaction at all.
func (e noRoomError) forClient(disabled bool) error {
	const cure = "Set max_prepared_transactions to max_connections on every shard, and restart it."
	if disabled {
		return sqlerr.Refuse(sqlerr.NotSupported, cure, "%v: max_prepared_transactions is 0", e)
	}
	return sqlerr.Refuse(sqlerr.OutOfMemory, "Repeat the transaction. "+cure,
		"%v: maximum number of prepared transactions reached", e)
}
