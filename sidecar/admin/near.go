package admin

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"ringside/internal/nearcache"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

const nearPath = "/near"

// Near shows and changes the settings of the near cache. The functions are called by many goroutines. The route of a
// function that is nil answers 501.
type Near struct {
	List func() NearList // does no I/O
	// Change returns, within ctx, the records that want names, once the change is committed. Its error is a
	// *BadChangeError, a *topology.Refusal, or says why it could not be done now.
	Change func(ctx context.Context, want NearChange) (NearList, error)
}

// NearRequest is the body of POST /near. It has either Name and Lease, or Off.
type NearRequest struct {
	Name  *string `json:"name,omitempty"`  // a keyspace, or else a prefix; nil with Off: all
	Lease string  `json:"lease,omitempty"` // a duration as in the configuration file
	Off   bool    `json:"off,omitempty"`
}

// NearChange is a NearRequest whose form has been checked.
type NearChange struct {
	Name  string // empty: all
	Off   bool
	Lease time.Duration // unless Off
}

// NearList is the answer of /near. That of a change has only the records that the request names.
type NearList struct {
	Epoch   uint64       `json:"epoch"`
	Records []NearRecord `json:"records"`
	// NoWait says that this sidecar's writes do not wait for the lease (near_writes: nowait).
	NoWait bool `json:"nowait"`
}

// NearState is how far the near cache is for some keys.
type NearState string

// The states of a NearRecord.
const (
	NearOn       NearState = "on"
	NearStarting NearState = "starting" // writers wait, and readers keep nothing yet
	NearChanging NearState = "changing" // writers wait the longer lease, and readers use the shorter one
	NearStopping NearState = "stopping" // readers keep nothing, and writers still wait
	NearOff      NearState = "off"
)

// NearRecord is the cluster's record of a keyspace or a prefix.
type NearRecord struct {
	nearcache.Keys
	State    NearState `json:"state"`
	LeaseMS  float64   `json:"lease_ms"`  // as wanted; 0: off
	ReadsMS  float64   `json:"reads_ms"`  // the lease that readers use now
	WritesMS float64   `json:"writes_ms"` // how long writers wait now
	// FileMS is the lease in this sidecar's configuration file; 0: it has none.
	FileMS float64 `json:"file_ms,omitempty"`
	// Obstacle is what has kept a change from settling for some seconds.
	Obstacle string `json:"obstacle,omitempty"`
}

// NewNearRecord returns a record of a topology, with the lease that the configuration file has for its keys.
func NewNearRecord(n topology.Near, file time.Duration) NearRecord {
	ms := func(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }
	return NearRecord{
		Keys: n.Keys, State: nearStateOf(n),
		LeaseMS: ms(n.Lease), ReadsMS: ms(n.Reads), WritesMS: ms(n.Writes), FileMS: ms(file),
	}
}

func nearStateOf(n topology.Near) NearState {
	switch {
	case n.Writes == 0:
		return NearOff
	case n.Settled():
		return NearOn
	case n.Lease == 0:
		return NearStopping
	case n.Reads == 0:
		return NearStarting
	}
	return NearChanging
}

// Settled reports whether no change of the record is under way.
func (r NearRecord) Settled() bool { return r.State == NearOn || r.State == NearOff }

// serveNear is GET /near.
func (s *Server) serveNear(w http.ResponseWriter, r *http.Request) {
	switch {
	case s.deps.Near.List == nil:
		writeError(w, r, statusOf(errNotOffered), "%v", errNotOffered)
	case s.current(w, r) != nil:
		writeJSON(w, r, s.deps.Near.List().withRecords())
	}
}

// nearOrder is POST /near. Turning all off takes one commit for each record.
func (s *Server) nearOrder() order {
	const example = `{"name":"user","lease":"5ms"} or {"name":"user","off":true}`
	return order{example, tableWithin, func(ctx context.Context, body []byte) (any, error) {
		want, err := readNearChange(body)
		switch {
		case err != nil:
			return nil, err
		case s.deps.Near.Change == nil:
			return nil, errNotOffered
		}
		list, err := s.deps.Near.Change(ctx, want)
		return list.withRecords(), err
	}}
}

func readNearChange(body []byte) (NearChange, error) {
	var in NearRequest
	switch err := decodeBody(body, &in); {
	case err != nil:
		return NearChange{}, err
	case in.Off == (in.Lease != ""):
		return NearChange{}, &bodyError{"there must be either lease or off"}
	case in.Off && in.Name == nil:
		return NearChange{Off: true}, nil
	case in.Name == nil || *in.Name == "":
		return NearChange{}, &bodyError{"name is missing"}
	case in.Off:
		return NearChange{Name: *in.Name, Off: true}, nil
	}
	lease, err := config.ParseDuration(in.Lease)
	if err != nil {
		return NearChange{}, &BadChangeError{Reason: fmt.Sprintf("the lease %q %v", in.Lease, err)}
	}
	return NearChange{Name: *in.Name, Lease: lease}, nil
}

// withRecords makes the records [] in JSON, not null.
func (l NearList) withRecords() NearList {
	l.Records = append([]NearRecord{}, l.Records...)
	return l
}
