package operator

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"ringside/internal/finding"
	"ringside/shard/catalog"
	"ringside/shard/cdc"
	"ringside/shard/mover"
	"ringside/shard/origin"
	"ringside/sidecar/admin"
)

// This file decides what is wrong with the shards, their invalidation and the moves between them. It is pure.

const (
	// shedLately is how long a shed request counts.
	shedLately = 10 * time.Second
	// pollMissed is the silence of a shard from which it explains a lag of its invalidation.
	pollMissed = 1500 * time.Millisecond
	// movePatience is how long all parts of a move may be held up.
	movePatience = 30 * time.Second
)

// isSilent reports whether a shard counts as down before its polls have timed out. silence is the time since it last
// answered one. If the catalog on its server has failed, one missed poll is enough.
func isSilent(silence, viewTTL time.Duration, catalogFails bool) bool {
	if catalogFails {
		return silence >= max(pollMissed, viewTTL)
	}
	return silence >= max(silenceLimit, 2*viewTTL)
}

// poolProblems reports what keeps this sidecar from using a shard in full.
func poolProblems(p origin.PoolStats, shortage finding.Finding, silent bool, now time.Time) []admin.Problem {
	problem := func(kind admin.ProblemKind, what, detail, cure string) admin.Problem {
		return admin.Problem{
			Kind: kind, Subject: p.Name, What: fmt.Sprintf(what, p.Name),
			Detail: strings.TrimPrefix(detail, "shard "+p.Name+": "), Cure: cure,
		}
	}
	mendSetUp := "correct its database, its role or its dsn"
	if strings.Contains(p.SetupError, "SQLSTATE 28P01") { // invalid_password
		mendSetUp = "put the role's password into the shard's dsn, and into catalog.dsn and postgres.users if they " +
			"name that role, and send SIGHUP; if it comes from the environment, restart the sidecars with the new one"
	}
	switch down := !p.DownSince.IsZero(); {
	case down && p.SetupError != "" && p.SetupError == p.LastError:
		return []admin.Problem{problem(admin.ShardDown, "shard %s is down", p.LastError, mendSetUp)}
	case p.SetupError != "":
		return []admin.Problem{problem(admin.ShardSetUp, "the set-up of shard %s fails", p.SetupError, mendSetUp)}
	case down || silent && p.Shortfall == 0: // sidecars that take turns at the connections cannot poll in time
		return []admin.Problem{problem(admin.ShardDown, "shard %s is down", cmp.Or(p.LastError, "it does not answer"),
			"start its server, or let its dsn lead to the new primary")}
	case !shortage.IsZero():
		return []admin.Problem{
			problem(admin.ShardOverloaded, "shard %s has too few connections", shortage.Cause, shortage.Fix),
		}
	case now.Sub(p.LastShed) < shedLately:
		detail, cure := explainQueue(p)
		return []admin.Problem{problem(admin.ShardOverloaded, "shard %s sheds requests",
			"clients get OVERLOADED, because "+detail, cure)}
	}
	return nil
}

// closedShardProblem reports a shard that lets no new session in.
func closedShardProblem(name string, err error) admin.Problem {
	return admin.Problem{
		Kind: admin.ShardDown, Subject: name, What: "shard " + name + " is down",
		Detail: fmt.Sprintf("it answers only over the sessions that are open: %v", err),
		Cure:   "restart its server; a smart shutdown waits for the sidecars' sessions, so use `pg_ctl restart -m fast`",
	}
}

func explainQueue(p origin.PoolStats) (cause, cure string) {
	switch p.Diagnosis {
	case origin.LongTransaction:
		return "a transaction stays open", endBlockerFix(p.Activity.Blocker.PID)
	case origin.HotKey:
		return "writers wait for the same row", "write that row less often; `ringside top` names the hot keys"
	case origin.BudgetTooSmall:
		return "its connections are too few", "raise them with `ringside shard set " + p.Name + " --max-connections N`"
	}
	return "the shard is saturated", "reduce the load, raise the ttl of its keyspaces, or add a shard"
}

// endBlockerFix says how to end a long transaction. pid is that of its process, or 0 if that is not known.
func endBlockerFix(pid int) string {
	const fix = "let it end, or roll it back with `select pg_terminate_backend(%v)` on that shard"
	if pid == 0 {
		return fmt.Sprintf(fix, "PID") + "; `ringside nodes` or pg_stat_activity shows the PID"
	}
	return fmt.Sprintf(fix, pid)
}

const catalogToo = ". The catalog cannot be asked either, so the ring cannot change"

// withCatalogFailure adds the failure of the catalog to the problems. beside names the shards on the catalog's server:
// if one of those is down, that is the cause.
func withCatalogFailure(problems []admin.Problem, failure error, beside []string) []admin.Problem {
	for i := range problems {
		if p := &problems[i]; p.Kind == admin.ShardDown && slices.Contains(beside, p.Subject) {
			p.Detail += catalogToo
			return problems
		}
	}
	return append(problems, admin.Problem{
		Kind: admin.CatalogDown, What: "the catalog cannot be asked",
		Detail: fmt.Sprintf("the ring cannot change, and moves wait: %v", failure),
		Cure:   "start its server, or correct catalog.dsn",
	})
}

// tableProblems reports the keyspaces that a shard cannot serve in full.
func tableProblems(errs []origin.TableError) []admin.Problem {
	var all []admin.Problem
	for _, e := range errs {
		reason := finding.Parse(e.Reason)
		all = append(all, admin.Problem{
			Kind: admin.ShardTable, Subject: e.Shard,
			What:   fmt.Sprintf("keyspace %s cannot use table %s on shard %s", e.Keyspace, e.Table, e.Shard),
			Detail: reason.Cause, Cure: reason.Fix,
		})
	}
	return all
}

// counted returns "shard s1" or "shards s1, s2".
func counted(noun string, names []string) string {
	if len(names) > 1 {
		noun += "s"
	}
	return noun + " " + admin.FewNames(names)
}

// invalidationFindings reports how a shard's changes are followed. silence is as for isSilent.
func invalidationFindings(s cdc.State, silence time.Duration) (f findings) {
	for _, found := range s.Problems() {
		p := admin.Problem{Subject: s.Shard, Cure: found.Cure}
		switch found.Kind {
		case cdc.NotFollowed:
			p.Kind, p.What = admin.InvalidationOff, "invalidation is off on shard "+s.Shard
			p.Detail = "changes made by others are not followed, so cached rows may be as old as their ttl: " + found.Cause
		case cdc.FollowedLate:
			if silence >= pollMissed {
				continue
			}
			p.Kind, p.What = admin.InvalidationLate, "invalidation is degraded on shard "+s.Shard
			p.Detail = "changes made by others may be noticed late, so rows are cached only briefly: " + found.Cause
			p.Cure = cmp.Or(p.Cure, "if that lasts, stop any other program that reads "+cmp.Or(s.Slot, "the slot")+
				" (see pg_replication_slots there), and let long transactions end (see pg_stat_activity)")
		case cdc.KeyspaceLeft:
			left := finding.Parse(found.Cause)
			p.Kind = admin.InvalidationOff
			p.Cure = cmp.Or(left.Fix, "change the table, or give the keyspace a short ttl")
			p.What = fmt.Sprintf("invalidation is off for keyspace %s on shard %s", found.Keyspace, s.Shard)
			p.Detail = "its changes are not followed, so its cached rows may be as old as their ttl: " + left.Cause
		case cdc.Hazardous:
			p.Kind = admin.InvalidationHazard
			p.What = fmt.Sprintf("the publication %s on shard %s can block writes or migrations", cdc.Publication, s.Shard)
		case cdc.SlotNearLimit:
			p.Kind, p.Detail = admin.InvalidationSlot, found.Cause
			p.What = "the replication slot on shard " + s.Shard + " is near its limit of WAL"
		}
		f.add(p)
	}
	if s.SlotLostAgo > 0 && s.SlotLostAgo < lately && !s.Degraded && s.Role != cdc.Off {
		cure := "that is expected after a failover, a restore or pg_upgrade; otherwise see the WAL reader's log, " +
			"and keep tools such as Patroni from dropping the slot"
		if s.SlotOutgrown {
			cure = "raise max_slot_wal_keep_size"
		}
		f.warn(admin.Problem{
			Kind: admin.InvalidationSlotLost, Subject: s.Shard,
			What:   "the replication slot on shard " + s.Shard + " was lost",
			Detail: "invalidation was degraded until a new one was made, and the shard's cached rows were flushed",
			Cure:   cure,
		})
	}
	return f
}

// fixMoveCause begins the fix of a move that is stuck or has failed. The runbook has an action for each cause.
const fixMoveCause = "fix that (see docs/operate/runbook.md#a-move-is-stuck)"

// stallProblems reports a move that has been held up for long.
func stallProblems(s mover.Stall, now time.Time) []admin.Problem {
	if now.Sub(s.Since) < movePatience {
		return nil
	}
	if s.Table != "" {
		return []admin.Problem{{
			Kind: admin.TableStuck, Subject: s.Table, What: "the change of table " + s.Table + " is stuck",
			Detail: s.Why, Cure: fixMoveCause + "; the change then resumes",
		}}
	}
	return []admin.Problem{{
		Kind: admin.MoveStuck, Subject: fmt.Sprint(s.Move), What: fmt.Sprintf("move %d is stuck", s.Move),
		Detail: s.Why, Cure: fmt.Sprintf("%s, or run `ringside move cancel %d`", fixMoveCause, s.Move),
	}}
}

// failedMoveFindings reports that the newest move has failed. No row is in danger, and no operator can take a failure
// back, so after a while it is only a warning. parts are in the order of Catalog.Parts.
func failedMoveFindings(parts []catalog.Part, now time.Time) (f findings) {
	i := slices.IndexFunc(parts, func(p catalog.Part) bool {
		return p.Move == parts[0].Move && p.State == catalog.PartFailed
	})
	if i < 0 {
		return f
	}
	part := parts[i]
	p := admin.Problem{
		Kind: admin.MoveFailed, Subject: fmt.Sprint(part.Move), What: fmt.Sprintf("move %d has failed", part.Move),
		Detail: fmt.Sprintf("rows for shard %s stay on shard %s: %s", part.To, part.From, part.Why),
		Cure:   fixMoveCause + ", and repeat the command that began the move, with the same flags",
	}
	if now.Sub(part.Ended) < lately {
		f.add(p)
	} else {
		f.warn(p)
	}
	return f
}
