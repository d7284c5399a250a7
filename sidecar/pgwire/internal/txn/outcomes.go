package txn

import (
	"maps"
	"time"

	"ringside/sidecar/pgwire/internal/schemas"
)

const (
	// outcomeLife is how long an outcome is used before a server is asked again, unless the sidecar learns of a change
	// sooner.
	outcomeLife = 10 * time.Second
	// maxOutcomes is how many outcomes one event loop remembers at most.
	maxOutcomes = 1024
)

// outcomes remembers what servers have made of the start-up settings of recent clients, and of their statements that
// set or show settings. The next client then needs no session for the same.
type outcomes map[outcomeKey]*outcome

// outcomeKey has all that an outcome depends on, besides the server's configuration and the role's defaults.
type outcomeKey struct {
	// user is the role that the client has logged in as.
	user string
	// shard is the shard that was asked for the cached answer. For a login it is the shard that the client has named,
	// and empty if it has named none.
	shard string
	// before identifies the settings that the session had before the SET, RESET or SHOW whose answer is cached, or the
	// start-up settings of a login. It is the text of the SQL statement that gives a session those settings.
	before string
	// statement identifies the SET, RESET or SHOW whose answer is cached, by a text that is equal for statements which
	// do the same. It is empty for a login.
	statement string
}

// outcome is what a server has answered to a login's settings, or to one SET, RESET or SHOW. It is immutable once it is
// remembered.
type outcome struct {
	// after has the settings that the session had after the login, SET or RESET. It is nil for SHOW, which changes
	// none.
	after *settings
	// shown has the values of the row that SHOW or a SELECT of set_config returns. It is empty for any other statement.
	shown []string

	// asked is when the server was asked. The cached answer is due for renewal outcomeLife later.
	asked time.Time
	// connected is when the session that answered was opened. Its answer reflects the role's defaults of that time.
	connected time.Time
	// stamp is the version of the shard's system catalogs, roles and configuration that the sidecar knew before it
	// asked. Once that version changes, the cached answer is due for renewal.
	stamp schemas.Stamp
}

// newOutcome returns an empty record for the answer to a SET, SHOW or login that s is about to be sent. The record has
// the present time, by which the cached answer expires.
func (s *Session) newOutcome() *outcome {
	return &outcome{asked: s.m.now(), connected: s.Connected, stamp: s.m.Schemas.Stamp(s.Shard())}
}

// put remembers learnt, a server's answer to a login, SET or SHOW, under key. If the map is full, it forgets the
// answers to statements before those to logins, since a value such as a user's id may never be set again.
func (o outcomes) put(key outcomeKey, learnt *outcome) {
	if len(o) >= maxOutcomes {
		maps.DeleteFunc(o, func(key outcomeKey, _ *outcome) bool { return key.statement != "" })
		if len(o) >= maxOutcomes/2 {
			clear(o)
		}
	}
	o[key] = learnt
}

// outcomeOf returns the cached answer to the login, SET or SHOW that key describes. known is nil if there is none, or
// if shard has since refused the user or changed the user's defaults. due is true if the shard should be asked again,
// as it may have reloaded its configuration, for example. due is always true if known is nil.
func (m *Manager) outcomeOf(key outcomeKey, shard string) (known *outcome, due bool) {
	known = m.outcomes[key]
	if known == nil || m.Pools.Refused(shard, key.user) || m.Pools.Outdated(shard, key.user, known.connected) {
		return nil, true
	}
	return known, known.isDue(m.now(), m.Schemas.Stamp(shard))
}

// isDue reports whether a server should be asked again: the cached answer is older than outcomeLife, or stamp, the
// present version of the shard's system catalogs and configuration, differs from the answer's.
func (o *outcome) isDue(now time.Time, stamp schemas.Stamp) bool {
	return now.Sub(o.asked) >= outcomeLife || o.stamp != stamp
}
