package txn

import (
	"maps"
	"time"

	"ringside/sidecar/pgwire/internal/schemas"
)

const (
	// outcomeLife is how long an outcome counts as known, unless the sidecar learns of a change sooner.
	outcomeLife = 10 * time.Second
	// maxOutcomes bounds outcomes.
	maxOutcomes = 1024
)

// outcomes remember what a server has made of the start-up settings of recent clients, and of their statements that
// set or show settings, so that the next client needs no session for the same.
type outcomes map[outcomeKey]*outcome

// outcomeKey has all that an outcome depends on, besides the server's configuration and the role's defaults.
type outcomeKey struct {
	user, shard string
	before      string // settings.sql of the session
	statement   string // see settingStep.key; empty for a start-up
}

// outcome is what a session has said. It is immutable once it is remembered.
type outcome struct {
	after *settings // nil after SHOW
	shown []string  // the values of the statement's result

	asked     time.Time
	connected time.Time     // the start of the session, which has the role's defaults of then
	stamp     schemas.Stamp // that the shard was known to have before it was asked
}

// newOutcome returns an empty outcome for a question that the session is about to be sent.
func (s *Session) newOutcome() *outcome {
	return &outcome{asked: s.m.now(), connected: s.Connected, stamp: s.m.Schemas.Stamp(s.Shard())}
}

// put makes room by forgetting the outcomes of statements first, since values such as a user's id may never repeat.
func (o outcomes) put(key outcomeKey, learnt *outcome) {
	if len(o) >= maxOutcomes {
		maps.DeleteFunc(o, func(key outcomeKey, _ *outcome) bool { return key.statement != "" })
		if len(o) >= maxOutcomes/2 {
			clear(o)
		}
	}
	o[key] = learnt
}

// outcomeOf returns nil if there is no outcome, or the shard has refused its user or changed the user's defaults since.
// due says that the shard should be asked: it may have read its configuration again, for example.
func (m *Manager) outcomeOf(key outcomeKey, shard string) (known *outcome, due bool) {
	known = m.outcomes[key]
	if known == nil || m.Pools.Refused(shard, key.user) || m.Pools.Outdated(shard, key.user, known.connected) {
		return nil, true
	}
	return known, known.isDue(m.now(), m.Schemas.Stamp(shard))
}

func (o *outcome) isDue(now time.Time, stamp schemas.Stamp) bool {
	return now.Sub(o.asked) >= outcomeLife || o.stamp != stamp
}
