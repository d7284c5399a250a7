package admin

import (
	"errors"
	"net/http"
	"net/url"

	"ringside/sidecar/topology"
)

// errNoTopology is what is said while there is nothing to show.
var errNoTopology = errors.New("no topology yet: the sidecar is still starting")

// current returns the topology to answer from, or answers that there is none.
func (s *Server) current(w http.ResponseWriter, r *http.Request) *topology.Topology {
	t := s.deps.Topology.Current()
	if t == nil {
		w.Header().Set("Retry-After", "1")
		writeError(w, r, http.StatusServiceUnavailable, "%v", errNoTopology)
	}
	return t
}

// serveLookup is /ring/lookup?key=&database=: where a key lives, and why. Any key will do, the empty one too,
// but it must be given.
func (s *Server) serveLookup(w http.ResponseWriter, r *http.Request) {
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		writeError(w, r, http.StatusBadRequest, "the query is malformed: %v", err)
		return
	}
	keys := query["key"]
	if len(keys) != 1 {
		writeError(w, r, http.StatusBadRequest, "%d keys are given: write /ring/lookup?key=KEY, percent-encoded", len(keys))
		return
	}
	db, err := readDatabase(query)
	if err != nil {
		writeError(w, r, http.StatusBadRequest, "%v", err)
		return
	}
	t := s.current(w, r)
	if t == nil {
		return
	}
	l, err := t.LocateIn(s.deps.Keyspaces, db, []byte(keys[0]))
	if err != nil {
		writeError(w, r, http.StatusBadRequest, "%v", err)
		return
	}
	writeJSON(w, r, l)
}

func (s *Server) serveMembers(w http.ResponseWriter, r *http.Request) {
	writeJSON(w, r, MemberList{append([]Member{}, s.deps.Members()...)})
}

// servePools shows this sidecar's own connections to the shards.
func (s *Server) servePools(w http.ResponseWriter, r *http.Request) {
	writeJSON(w, r, PoolList{Shards: append([]Pool{}, s.deps.Pools()...), SQL: s.sqlEndpoint()})
}

// serveHealth says that the process lives, and nothing else: it must not be restarted for the troubles of others.
func (s *Server) serveHealth(w http.ResponseWriter, r *http.Request) {
	send(w, r, http.StatusOK, typeText, []byte("ok\n"))
}

// serveProbe answers /healthz or /readyz to a client that may not read. It leaves out why the sidecar is not ready,
// since that text may name servers.
func (s *Server) serveProbe(w http.ResponseWriter, r *http.Request) {
	switch {
	case r.URL.Path == healthPath:
		s.serveHealth(w, r)
	case s.deps.Ready() != nil:
		writeError(w, r, http.StatusServiceUnavailable, "not ready")
	default:
		send(w, r, http.StatusOK, typeText, []byte("ready\n"))
	}
}

// serveReady says whether the sidecar takes clients. It must not depend on a shard, a cache server or the catalog: all
// pods would leave their Service at once, although most of their requests could still be served.
func (s *Server) serveReady(w http.ResponseWriter, r *http.Request) {
	if err := s.deps.Ready(); err != nil {
		writeError(w, r, http.StatusServiceUnavailable, "not ready: %v", err)
		return
	}
	send(w, r, http.StatusOK, typeText, []byte("ready\n"))
}
