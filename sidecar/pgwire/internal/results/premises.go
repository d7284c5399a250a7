package results

import (
	"slices"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/cacheable"
	"ringside/sidecar/pgwire/internal/backend"
)

// Premises are the definitions and settings by which a statement was judged to do nothing but read its tables, with
// the same answer on any server that has the same rows. They let a replica's session confirm that.
type Premises struct {
	shape        *cacheable.Select
	profile      *profile
	confirmation confirmation
}

// Premises follows a Find that has given no hit. It returns nil unless a replica may run the statement. That includes
// one that has backed off, or whose table is paused. The error is the statement's.
func (r *Read) Premises(c Client, q Request) (*Premises, error) {
	if r.cached != nil && r.Missed() { // a replica may give rows in another order than the verified result has
		return nil, nil
	}
	if refusal(c, q) != "" {
		return nil, nil
	}
	p, a, err := r.judge(c, q)
	if err != nil || p.verdict == nil {
		return nil, err
	}
	onlyPaused := p.verdict.Paused && r.cache.obstacle(c, q, p) == ""
	if a.Bypass != "" && !onlyPaused {
		return nil, nil
	}
	judged := confirmation{snapshot: p.snapshot, session: &p.profile.session}
	if r.Missed() && (judged.snapshot != r.confirmation.snapshot || judged.session != r.confirmation.session) {
		return nil, nil // the result's key was made under other premises
	}
	return &Premises{shape: q.Statement.Plan.Select, profile: p.profile, confirmation: judged}, nil
}

// Confirmed says that the statement of a miss has run under p, so that End may store its answer.
func (r *Read) Confirmed(p *Premises) {
	if r.Missed() {
		r.confirmation = p.confirmation
	}
}

// Covers reports whether the definitions of a shard are among the premises.
func (p *Premises) Covers(shard string) bool {
	return slices.Contains(p.confirmation.snapshot.shards, shard)
}

// AskDefinitions follows the statement in its session, and waits for nothing.
func (p *Premises) AskDefinitions(be *backend.Backend) { p.confirmation.ask(be, p.shape) }

// SameDefinitions reports whether that session has confirmed the definitions.
func (p *Premises) SameDefinitions() bool { return p.confirmation.holds() }

// AskSettings asks a session for its settings. Once they have come, difference names one that may shape an answer
// otherwise than the client's does on the home shard, or is empty. Rights need no comparison: a standby enforces those
// that it has replayed.
func (p *Premises) AskSettings(be *backend.Backend) (difference func() (string, error)) {
	answer := be.Ask(shapingStatement)
	return func() (string, error) {
		there, err := parseShapingSettings(answer.Rows[0][0])
		return p.profile.shaping.firstDifference(there), err
	}
}

// Comparable reports whether AskSettings covers all settings that the statement may read.
func (p *Premises) Comparable() bool {
	_, computed := p.profile.shaping[pgcatalog.ComputedSetting]
	return !computed
}

// SettingsID identifies what AskSettings compares with.
func (p *Premises) SettingsID() [32]byte { return p.profile.shapingID }

// StatementTimeout returns the client's statement_timeout.
func (p *Premises) StatementTimeout() string { return p.profile.statementTimeout }
