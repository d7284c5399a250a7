package results

import (
	"slices"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/cacheable"
	"ringside/sidecar/pgwire/internal/backend"
)

// Premises are the definitions and settings under which a statement was found to do nothing but read its tables, with
// the same answer on any server that has the same rows. They let a standby's session confirm that it has the same.
type Premises struct {
	// shape is the analysis of the SELECT that the standby is to run, which tells what tables and functions it uses.
	shape *cacheable.Select
	// profile holds the client's effective settings on the home shard, which the standby must match.
	profile *profile
	// confirmation holds the sidecar's copy of the system catalogs, and the standby's reply on whether its definitions
	// match that copy.
	confirmation confirmation
}

// Premises returns the definitions and settings that a standby must have to run the statement, or nil if only the
// primary may. A standby may also run a statement that skips the cache because it rarely hits, or because its table's
// caching is paused. Call it after a Find that has given no hit. The caller must fail the statement with an error that
// it returns.
func (r *Read) Premises(c Client, q Request) (*Premises, error) {
	if r.sampledMessages != nil && r.Missed() { // A standby may order the rows differently from the result being verified.
		return nil, nil
	}
	if refusal(c, q) != "" {
		return nil, nil
	}
	p, a, err := r.makePlan(c, q)
	if err != nil || p.verdict == nil {
		return nil, err
	}
	onlyPaused := p.verdict.Paused && r.cache.bypassReason(c, q, p) == ""
	if a.Bypass != "" && !onlyPaused {
		return nil, nil
	}
	judged := confirmation{snapshot: p.snapshot, session: &p.profile.session}
	if r.Missed() && (judged.snapshot != r.confirmation.snapshot || judged.session != r.confirmation.session) {
		return nil, nil // The result's key was made under other premises.
	}
	return &Premises{shape: q.Statement.Plan.Select, profile: p.profile, confirmation: judged}, nil
}

// Confirmed records that a standby has run the statement that has missed the cache, and has replied that its
// definitions match those in p. End may then store the standby's answer.
func (r *Read) Confirmed(p *Premises) {
	if r.Missed() {
		r.confirmation = p.confirmation
	}
}

// Covers reports whether the copy of the system catalogs behind p includes the named shard, so that a standby of that
// shard can be compared with it.
func (p *Premises) Covers(shard string) bool {
	return slices.Contains(p.confirmation.snapshot.shards, shard)
}

// AskDefinitions asks the session be for the checksum of the statement's definitions, and does not wait for the reply.
// Call it after sending the statement to be.
func (p *Premises) AskDefinitions(be *backend.Backend) { p.confirmation.ask(be, p.shape) }

// SameDefinitions reports whether the session given to AskDefinitions has replied that its definitions match those
// under which the statement was analyzed.
func (p *Premises) SameDefinitions() bool { return p.confirmation.holds() }

// AskSettings asks the session be for its settings that may change a query's answer, and does not wait for the reply.
// Call difference once the reply has come. It names a setting that differs from the client's on the home shard, or
// returns "". Rights need no comparison: a standby enforces those that it has replayed.
func (p *Premises) AskSettings(be *backend.Backend) (difference func() (string, error)) {
	answer := be.Ask(shapingStatement)
	return func() (string, error) {
		there, err := parseShapingSettings(answer.Rows[0][0])
		return p.profile.shaping.firstDifference(there), err
	}
}

// Comparable reports whether all settings that the statement may read are known by name, so that AskSettings can
// compare a standby's values with the client's. It is false if a function computes the name of a setting.
func (p *Premises) Comparable() bool {
	_, computed := p.profile.shaping[pgcatalog.ComputedSetting]
	return !computed
}

// SettingsID returns a hash of the client's role, its settings that may change a query's answer, and the versions of
// the system catalogs. A standby's session whose settings have been found equal to the client's need not be compared
// again for the same hash.
func (p *Premises) SettingsID() [32]byte { return p.profile.shapingID }

// StatementTimeout returns the client's statement_timeout.
func (p *Premises) StatementTimeout() string { return p.profile.statementTimeout }
