package replicas

import (
	"bytes"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/pgpool"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/sqlpool"
)

// maxCompared bounds the settings that a session remembers as compared.
const maxCompared = 256

// session is a pooled session on a replica. Its Backend has the name of the shard, whose OIDs a standby shares.
type session struct {
	*backend.Backend
	pools *sqlpool.Pools[*session]

	hasNotice bool // since its present execution began
	// configuredAt is when it last read the server's configuration; nil before its first execution.
	configuredAt []byte
	// compared has the Premises.SettingsID under which its settings have equalled the primary's.
	compared map[[32]byte]bool
}

func (r *Reader) attach(replicaName, _ string, server *pgpool.ClientSession) *session {
	s := &session{pools: r.pools, compared: map[[32]byte]bool{}}
	s.Backend = backend.New(r.deps.Runner, r.deps.Types, shardOf(replicaName), server, (*listener)(s))
	return s
}

// keepsConfiguration reports whether the session has had one configuration ever since its first execution. before and
// after are the values of pg_conf_load_time around a statement.
func (s *session) keepsConfiguration(before, after []byte) bool {
	if s.configuredAt == nil {
		s.configuredAt = before
	}
	return bytes.Equal(s.configuredAt, after)
}

func (s *session) noteCompared(id [32]byte) {
	if len(s.compared) >= maxCompared {
		clear(s.compared)
	}
	s.compared[id] = true
}

// release gives the session back to the pool, or closes it if it has not settled.
func (s *session) release() {
	if s.Busy() {
		s.Close()
	}
	if s.TakeBack() {
		s.pools.Release(s)
	} else {
		s.Close()
	}
}

// listener is a session as its backend knows it.
type listener session

func (l *listener) Receive(m wire.Message)                   { l.hasNotice = l.hasNotice || m.Kind() == wire.Notice }
func (l *listener) Restate(pg *pgconn.PgError, _ bool) error { return pg }
func (l *listener) Lost(bool) (survives bool)                { return true }
func (l *listener) Closed()                                  { l.pools.Closed((*session)(l)) }
