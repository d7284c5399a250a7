package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"ringside/sidecar/admin/internal/payload"
	"ringside/sidecar/topology"
)

// Verb is what is to be done with a cache server or a database.
type Verb string

// The verbs, each of which is a path: /caches/add and so on.
const (
	AddCache    Verb = "add"
	DrainCache  Verb = "drain"
	WeighCache  Verb = "weight"
	RemoveCache Verb = "remove"
	SetCache    Verb = "set"
	ClaimCache  Verb = "claim"
	// These are about no single server.
	AdoptKeys      Verb = "adopt"
	CancelChange   Verb = "cancel"
	UpgradeCluster Verb = "upgrade" // at /cluster/upgrade
	// These are at /databases/move and /databases/spread.
	MoveDatabase   Verb = "move"
	SpreadDatabase Verb = "spread"
)

// Change is what an operator asks for. Nothing about it has been checked but that what the verb needs was given.
type Change struct {
	Verb      Verb
	Name      string // of the cache server; of MoveDatabase, the one that gets the database
	Addr      string // of SetCache; of AddCache, unless the sidecar's configuration is to give it
	Weight    int64  // of AddCache and WeighCache
	Flush     bool   // of AddCache: the server may hold keys, which are lost. Of AdoptKeys: delete them instead
	PlainKeys string // of SetCache without Addr, and of AddCache if it was given
	Adopt     bool   // of AddCache: the server keeps what it holds, for AdoptKeys. Its weight is 0
	LoseKeys  bool   // of RemoveCache, and of SetCache with Addr
	Database  int    // of MoveDatabase and SpreadDatabase; from 0 to 15
	DryRun    bool   // likewise: check and try the change, and commit nothing
}

// Changed is what came of a change that was accepted. It is carried out afterwards: Progress says how far it is.
type Changed struct {
	Epoch uint64 `json:"epoch"`
	// State of the server now: joining, active, draining, or gone. Of a database, its DatabaseState.
	State string `json:"state"`
	// Summary says in one line what the change does to whole databases; empty: nothing.
	Summary string `json:"summary,omitempty"`
	// Warning is what the operator should know of the change; empty: nothing.
	Warning string `json:"warning,omitempty"`
}

// Gone is the State of a server that was removed.
const Gone = "gone"

// BadChangeError says what is wrong with a Change itself, whatever state the cluster is in.
type BadChangeError struct{ Reason string }

func (e *BadChangeError) Error() string { return e.Reason }

// Progress is the answer of /changes: what is being carried out, as this sidecar sees it.
type Progress struct {
	Epoch    uint64 `json:"epoch"`
	Changing bool   `json:"changing"`
	// Summary says in one line what is under way; empty: nothing.
	Summary   string             `json:"summary"`
	Shards    []ShardProgress    `json:"shards"`
	Handovers []HandoverProgress `json:"handovers"`
	Servers   []ServerProgress   `json:"servers"`
	Lost      []Loss             `json:"lost"` // the last few that this sidecar has seen, the oldest first

	Cluster    string    `json:"cluster,omitempty"` // its id; empty in format 1
	Format     int       `json:"format,omitempty"`
	Cancelling bool      `json:"cancelling,omitempty"` // the change is being taken back
	Adoption   *Adoption `json:"adoption,omitempty"`   // the last one that this sidecar was asked for
	Problems   []string  `json:"problems,omitempty"`   // what an operator has to see to

	Databases []Database `json:"databases,omitempty"` // those that are whole or moving
}

// Adoption is how far keys have been carried to their owners.
type Adoption struct {
	Done    bool     `json:"done"`
	Seen    int64    `json:"keys_seen"`
	Carried int64    `json:"keys_carried"`
	Deleted int64    `json:"keys_deleted"`
	Left    []Strays `json:"left"`  // keys that another server has too
	Fault   string   `json:"fault"` // why it has ended early
}

// Strays are keys on a server that does not own them.
type Strays struct {
	Server string `json:"server"`
	Count  int64  `json:"keys"`
	Names  string `json:"names"` // the first few, quoted
}

// Loss is a hand-over that ended because its server did: what plain keys had not been carried over are lost.
type Loss struct {
	From  string `json:"from"`
	Since uint64 `json:"since"` // epoch in which the hand-over began
	Epoch uint64 `json:"epoch"` // that ended it
	// Keys, if not 0: it was the new owner that went down, with so many keys that it had just been given.
	Keys int64 `json:"keys,omitempty"`
}

// GivenUp reports whether the loss is that of the whole databases of From, which an operator has given up.
func (l Loss) GivenUp() bool { return l.Since == l.Epoch }

// ShardProgress is how far a shard has come with its rows.
type ShardProgress struct {
	Name  string `json:"name"`
	Epoch uint64 `json:"epoch"` // 0: it was not heard yet
	Phase string `json:"phase"` // preparing, active or done; empty: it was not heard yet
	Done  bool   `json:"done"`  // it needs nothing any more of what is being replaced
	Down  int64  `json:"down"`  // for how many seconds this sidecar has not reached it, from 1; 0: it is up
}

// HandoverProgress is how far plain keys have been carried over from one cache server.
type HandoverProgress = payload.HandoverProgress

// ServerProgress is how a cache server is.
type ServerProgress struct {
	Name  string         `json:"name"`
	State topology.State `json:"state"`
	Well  bool           `json:"well"`  // this sidecar's own probes go well
	Fault string         `json:"fault"` // why not
	// Votes are the sidecars that vote against it; with as many as Needed it is taken out of use.
	Votes  []string `json:"votes"`
	Needed int      `json:"needed"`

	Weight     uint32        `json:"weight,omitempty"`
	PlainKeys  topology.Mode `json:"plain_keys,omitempty"` // keep or disposable: what counts now
	Because    string        `json:"because,omitempty"`    // why it is keep, unless an operator said so
	Lacks      string        `json:"lacks,omitempty"`      // commands, rights or version
	Refused    bool          `json:"refused,omitempty"`    // it answers and is not used; Fault says why
	Pending    bool          `json:"pending,omitempty"`    // it answers as a process that the ring does not name yet
	Strays     int64         `json:"keys_stray,omitempty"` // that it holds and does not own, as last counted
	StrayNames string        `json:"stray_names,omitempty"`
}

const (
	changesPath = "/changes"
	cachesPath  = "/caches/"
)

// verbs maps the paths of changes to what they do.
func verbs() map[string]Verb {
	out := map[string]Verb{"/cluster/upgrade": UpgradeCluster}
	for _, v := range []Verb{MoveDatabase, SpreadDatabase} {
		out[databasesPath+"/"+string(v)] = v
	}
	for _, v := range []Verb{AddCache, DrainCache, WeighCache, RemoveCache, SetCache, ClaimCache, AdoptKeys, CancelChange} {
		out[cachesPath+string(v)] = v
	}
	return out
}

func (s *Server) serveChanges(w http.ResponseWriter, r *http.Request) {
	if s.current(w, r) == nil {
		return
	}
	p := s.deps.Progress()
	p.Shards = append([]ShardProgress{}, p.Shards...)
	p.Handovers = append([]HandoverProgress{}, p.Handovers...)
	p.Servers = append([]ServerProgress{}, p.Servers...)
	p.Lost = append([]Loss{}, p.Lost...)
	for i := range p.Servers {
		p.Servers[i].Votes = append([]string{}, p.Servers[i].Votes...)
	}
	writeJSON(w, r, p)
}

// admitChange decides who may change something, of those who may read: only who has the token. No web page has it, so none can change
// anything, whatever browser it runs in.
func admitChange(r *http.Request, token string) *refusal {
	given, hasToken := bearer(r.Header.Get("Authorization"))
	switch {
	case token == "":
		return &refusal{http.StatusForbidden, "no admin.token is configured, so nothing can be changed: configure one and send SIGHUP"}
	case !hasToken:
		return &refusal{http.StatusUnauthorized, "changes need the token (Authorization: Bearer TOKEN)"}
	case !sameToken(given, token):
		return &refusal{http.StatusUnauthorized, "the token is wrong"}
	}
	return nil
}

// serveChange is POST /caches/add and the like.
func (s *Server) serveChange(w http.ResponseWriter, r *http.Request, verb Verb) {
	if !s.mayChange(w, r) {
		return
	}
	body, err := readBody(w, r)
	var c Change
	if err == nil {
		c, err = readChange(body, verb)
	}
	if err != nil {
		writeError(w, r, http.StatusBadRequest, "%v: write %s", err, example(verb))
		return
	}
	if s.current(w, r) == nil {
		return
	}
	// Whoever asked may go away; what was begun is brought to its end.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), changeWithin)
	defer cancel()
	changed, err := s.deps.Change(ctx, c)
	if err != nil {
		writeError(w, r, statusOf(err), "%v", err)
		return
	}
	if !c.DryRun {
		log := s.log
		if changed.Summary != "" {
			log = log.With("databases", changed.Summary)
		}
		log.Info("changed by an operator", "change", verb, "server", c.Name, "epoch", changed.Epoch,
			"from", r.RemoteAddr)
	}
	w.Header().Set("Cache-Control", "no-store")
	send(w, r, http.StatusOK, typeJSON, encodeJSON(changed))
}

// errNotOffered answers a route whose optional function is missing from Deps.
var errNotOffered = errors.New("this sidecar does not offer that")

func statusOf(err error) int {
	var bad *BadChangeError
	var refusal *topology.Refusal
	switch {
	case errors.As(err, &bad):
		return http.StatusBadRequest
	case errors.As(err, &refusal) && refusal.Unknown:
		return http.StatusNotFound
	case errors.As(err, &refusal):
		return http.StatusConflict
	case errors.Is(err, errNotOffered):
		return http.StatusNotImplemented
	}
	return http.StatusServiceUnavailable
}

// readChange reads the body of a change. It knows which fields a verb has.
func readChange(body []byte, verb Verb) (Change, error) {
	if verb == MoveDatabase || verb == SpreadDatabase {
		return readDatabaseChange(body, verb)
	}
	var in struct {
		Name      *string `json:"name"`
		Addr      *string `json:"addr"`
		Weight    *int64  `json:"weight"`
		Flush     *bool   `json:"flush"`
		PlainKeys *string `json:"plain_keys"`
		Adopt     *bool   `json:"adopt"`
		LoseKeys  *bool   `json:"lose_keys"`
	}
	if err := decodeBody(body, &in); err != nil {
		return Change{}, err
	}
	c := Change{Verb: verb, Weight: 1}
	named := verb != AdoptKeys && verb != CancelChange && verb != UpgradeCluster
	for _, f := range []struct {
		name          string
		given         bool
		may, required bool
	}{
		{"name", in.Name != nil, named, named},
		{"addr", in.Addr != nil, verb == AddCache || verb == SetCache, false},
		{"weight", in.Weight != nil, verb == AddCache || verb == WeighCache, verb == WeighCache},
		{"flush", in.Flush != nil, verb == AddCache || verb == AdoptKeys, false},
		{"plain_keys", in.PlainKeys != nil, verb == AddCache || verb == SetCache, verb == SetCache && in.Addr == nil},
		{"adopt", in.Adopt != nil, verb == AddCache, false},
		{"lose_keys", in.LoseKeys != nil, verb == RemoveCache || verb == SetCache, false},
	} {
		switch {
		case f.given && !f.may:
			return Change{}, fmt.Errorf("%s has no %s", verb, f.name)
		case !f.given && f.required:
			return Change{}, fmt.Errorf("%s is missing", f.name)
		}
	}
	if in.Name != nil {
		c.Name = *in.Name
	}
	if in.PlainKeys != nil {
		c.PlainKeys = *in.PlainKeys
	}
	c.LoseKeys = in.LoseKeys != nil && *in.LoseKeys
	if in.Addr != nil {
		c.Addr = *in.Addr
	}
	if in.Weight != nil {
		c.Weight = *in.Weight
	}
	c.Flush = in.Flush != nil && *in.Flush
	if c.Adopt = in.Adopt != nil && *in.Adopt; c.Adopt {
		if c.Flush || in.Weight != nil && c.Weight != 0 {
			return Change{}, errors.New("a server whose keys are adopted joins with weight 0, and is not flushed")
		}
		c.Weight = 0
	}
	return c, nil
}

func example(verb Verb) string {
	switch verb {
	case AddCache:
		return `{"name":"c4","addr":"10.0.0.4:6379","weight":1,"flush":false}`
	case WeighCache:
		return `{"name":"c4","weight":2}`
	case SetCache:
		return `{"name":"c4","plain_keys":"keep"}`
	case AdoptKeys:
		return `{"flush":false}`
	case MoveDatabase:
		return `{"number":1,"to":"c4","dry_run":false}`
	case SpreadDatabase:
		return `{"number":0,"dry_run":false}`
	case CancelChange, UpgradeCluster:
		return `{}`
	}
	return `{"name":"c4"}`
}
