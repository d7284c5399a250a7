package exec

import (
	"slices"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
)

// This file decides what becomes of a statement that makes the server run code. It is pure.
//
// A shard can tell afterwards which tables a statement has used, but not which keys it has looked for. So code is
// audited where any use of some tables would be wrong, and must otherwise be proved local beforehand.

// Audit names the tables of a shard that a statement must turn out not to have used.
type Audit uint8

// The audits.
const (
	AuditNothing Audit = iota
	AuditSharded       // on the home shard, which has only a part of their rows
	AuditHome          // on another shard, whose copies of the home tables are empty
)

// CodeSite is where and how a statement runs.
type CodeSite struct {
	Home    bool // in the home shard's session
	Method  plan.Method
	Hinted  bool // the client has named a shard key, and so vouches that the statement keeps to it
	InBlock bool
	// Lenient says that the cluster is of a released format. Code that is not proved local runs there all the same.
	Lenient bool
}

// CodeVerdict is what must be done about a statement's code.
type CodeVerdict struct {
	Audit Audit
	// Sequences are needs that are met if the shards' copies of the sequences give different values.
	Sequences []bind.Code
	// Locks must turn out not to be of tables that need them on every shard.
	Locks bind.HiddenLocks
}

// JudgeCode decides for a statement while other shards than the home shard have rows. The error is 0A000.
func JudgeCode(r *plan.Route, at CodeSite) (v CodeVerdict, err error) {
	code, alone := &r.Code, at.Method == plan.NoMethod
	homeOnly := alone && at.Home
	canAuditSharded := homeOnly && !at.Hinted && !r.Sharded
	for i, c := range slices.Concat(code.Needs, code.Called) {
		called := i >= len(code.Needs) && (c.Sharded || c.Need != bind.NeedsAllRows)
		switch {
		case c.Need == bind.NeedsAllRows && at.Hinted, c.Need != bind.NeedsAllRows && homeOnly:
		case c.Need == bind.NeedsOneShard && alone:
		case c.Need == bind.NeedsHome && alone && (at.Hinted || at.Lenient):
			v.Audit = AuditHome
		case called && !alone: // the planners leave such calls to the home shard
		case c.Need == bind.NeedsSequence && !at.Lenient:
			v.Sequences = append(v.Sequences, c)
		case (called || at.Lenient) && canAuditSharded:
			v.Audit = AuditSharded
		case called, at.Lenient && c.Sharded && (c.Need != bind.NeedsHome || c.Other == ""):
		default:
			return v, RefuseCode(c)
		}
	}
	switch {
	case canAuditSharded && (code.Dynamic || r.Unknown || r.CallsUsers && r.Effects.Has(bind.Opaque)):
		v.Audit = AuditSharded
	case alone && !at.Home && code.Dynamic:
		v.Audit = AuditHome
	}
	if at.Lenient {
		return v, nil
	}
	if code.LocksCopy != "" && !homeOnly && !at.Hinted && at.Method != plan.Scatter { // whose plan locks them at home
		return v, sqlerr.Refuse(sqlerr.NotSupported,
			"Name the sharded tables in FOR UPDATE OF, and lock the reference table in a statement of its own.",
			"the statement would lock rows of the reference table %s in one shard's copy only", code.LocksCopy)
	}
	if code.LocksParent != "" && !at.Hinted {
		return v, sqlerr.Refuse(sqlerr.NotSupported, "Lock the rows by a plain SELECT, or use FOR NO KEY UPDATE.",
			"the statement runs code that would lock rows of the reference table %s in one shard's copy only", code.LocksParent)
	}
	if alone && !at.Hinted {
		v.Locks = code.MayLock.Complete()
	}
	return v, refuseUnaudited(r, at)
}

// refuseUnaudited refuses code that only an audit could judge, where the statement can have none.
func refuseUnaudited(r *plan.Route, at CodeSite) error {
	switch code, spreads := &r.Code, at.Method != plan.NoMethod; {
	case (code.Dynamic || code.Defines) && (spreads || r.Effects.Has(bind.DeclaresCursor) && !at.Hinted):
		return sqlerr.Refuse(sqlerr.NotSupported, "Call the function in a SELECT of its own, and pass its result. "+
			"If it uses no sharded table, give it the comment 'ringside: local'.",
			"the statement needs several shards or a cursor, and may run a function with dynamic SQL or DDL")
	case spreads && r.Effects.Has(bind.Writes) && r.RunsTriggers && at.Method != plan.Reference &&
		(code.Effects.Has(bind.ChangesSettings) || code.Effects.Has(bind.LocalSettings) && at.InBlock):
		return sqlerr.Refuse(sqlerr.NotSupported, "Write one shard key at a time. If nothing else reads the setting, "+
			"give the function the comment 'ringside: local'.",
			"the statement needs several shards, and its trigger may give a setting another value on each")
	}
	return nil
}

// RefuseCode returns the error for a statement whose code has a need that its shards do not meet.
func RefuseCode(c bind.Code) error {
	return sqlerr.Refuse(sqlerr.NotSupported, c.Cure(), "the statement needs several shards: %s", c)
}
