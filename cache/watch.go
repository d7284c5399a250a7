package cache

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/cacheprobe"
)

// Health is what a cache server said when it was asked how it is.
type Health struct {
	// RunID is the process that answered.
	RunID string
	// Refuses is the first word of the error with which it refuses to write although it answers: READONLY (it is a replica), OOM, MISCONF and
	// so on. Empty: it takes writes.
	Refuses string
}

// Watcher asks one cache server how it is, over a connection of its own, whatever process is behind the address. Traffic never tells: it may
// be none, or go wrong for other reasons. It is for one goroutine.
type Watcher struct {
	servers *Servers
	name    string
	cfg     ServerConfig // that client was made from
	client  *redis.Client
	facts   Facts     // of the process behind the connection
	fresh   bool      // the last Look has learned them
	asked   time.Time // when its persistence was
	tried   time.Time // when its commands were

	writable bool          // at the last full look
	took     time.Duration // the last look
	noMGET   bool          // the server has refused MGET on this connection
	briefTo  time.Time     // until when the last full look lets brief ones follow
	usedAt   time.Time     // when a look last found that entries had been read from the server
}

const (
	// persistenceEvery is how often a watcher asks whether its server has AOF on, and for its Usage.
	persistenceEvery = time.Second
	// A watcher tries the commands of its server anew after so long: rights are given and taken while a server runs.
	retryLacking = 5 * time.Second
	retryFit     = time.Minute
	retryBrief   = 2 * time.Minute
	// connectRoundTrips is about how many round trips a look takes on a new connection. A later one takes one.
	connectRoundTrips = 8
)

// errWritesWait says that a server answers reads and lets writes wait, as under CLIENT PAUSE WRITE.
var errWritesWait = errors.New("it answers, and lets writes wait")

// Answered reports whether an error of Look shows that the server is alive: it is busy, loading, or refuses this user.
func Answered(err error) bool { return isReply(err) || errors.Is(err, errWritesWait) }

// Occupied reports whether an error of Look shows that the server is alive and will serve again by itself: it runs a
// script, loads its data, or lets writes wait.
func Occupied(err error) bool {
	return redis.HasErrorPrefix(err, "BUSY") || redis.HasErrorPrefix(err, "LOADING") || errors.Is(err, errWritesWait)
}

// noKey is pushed to only if it is there, and it never is: so the server checks all that it checks before a write, and writes nothing.
const noKey = Prefix + "writable"

// Watch returns a Watcher of the server of that name, which need not be there yet. It must be closed.
func (s *Servers) Watch(name string) *Watcher { return &Watcher{servers: s, name: name} }

// Close closes the connection.
func (w *Watcher) Close() {
	if w.client != nil {
		_ = w.client.Close() // nobody is interested in how it ends
		w.client = nil
	}
}

// Look asks once. ctx bounds all of it, connecting included. The error says why the server could not be asked, or does not work: it is loading,
// does not let this sidecar in, or the like.
func (w *Watcher) Look(ctx context.Context) (Health, error) {
	srv := w.servers.acquire(w.name)
	if srv == nil {
		w.Close()
		return Health{}, fmt.Errorf("%w: %s", ErrUnknownServer, w.name)
	}
	cfg, trust := srv.cfg, srv.trust
	w.servers.release(srv)
	w.fresh = false
	o := cacheprobe.OptionsOf(ctx)
	brief := o.Brief && w.isIdle(trust)
	// A connection stays with the process that it has met, wherever the address leads by now. So the watcher dials anew
	// when the topology names another process, and after it has met a replica: a failover may have moved the address.
	if w.client == nil || cfg != w.cfg || w.facts.Replica || w.trialDue(brief) && w.trialFits(ctx) {
		w.connect(cfg)
	}
	began := time.Now()
	h, values, err := w.ask(ctx, brief, o.Keys)
	w.took = time.Since(began)
	if err != nil {
		w.Close() // its pool would go on giving the same error for a while
		return Health{}, &ServerError{Server: w.name, Err: err}
	}
	if len(values) > 0 {
		o.OnValues(values, h.RunID == cfg.RunID && !w.facts.Replica && trust.holds(time.Now()))
	}
	return h, nil
}

// Facts returns what the last Look has learned; false: nothing. It may have learned them although it failed. A brief
// look that succeeds mostly learns nothing.
func (w *Watcher) Facts() (Facts, bool) { return w.facts, w.fresh }

func (w *Watcher) trialDue(brief bool) bool {
	since := time.Since(w.tried)
	if brief {
		return since >= retryBrief
	}
	return since >= retryFit || since >= retryLacking && w.facts.Lacks() != ""
}

// trialFits reports whether there is time for a new connection, at the pace of the last look. A server that is only
// slow would else fail this look and all later ones, and count as down.
func (w *Watcher) trialFits(ctx context.Context) bool {
	deadline, bounded := ctx.Deadline()
	return !bounded || connectRoundTrips*w.took < time.Until(deadline)
}

// connect prepares a client of one connection; it is made with the first question.
func (w *Watcher) connect(cfg ServerConfig) {
	w.Close()
	w.cfg, w.writable, w.noMGET = cfg, false, false
	o := w.servers.options(w.servers.withLogin(cfg))
	// One connection. A pool that has failed to dial as often as it has places leaves a goroutine behind that goes on trying.
	o.PoolSize, o.MaxActiveConns = 2, 1
	o.ReadTimeout, o.WriteTimeout = time.Minute, time.Minute // the caller's context is what bounds an answer
	o.OnConnect = func(ctx context.Context, cn *redis.Conn) error {
		facts, err := Examine(ctx, cn)
		if err != nil {
			return err
		}
		w.facts, w.fresh, w.asked, w.tried = facts, true, time.Now(), time.Now()
		if name := w.servers.cfg.Watcher; name != "" {
			if err := cn.ClientSetName(ctx, watcherName(name, cfg, facts.RunID)).Err(); err != nil && !isReply(err) {
				return err // a server that does not allow it is watched all the same
			}
		}
		return nil
	}
	w.client = newClient(o)
}

// ask begins with a brief look if it may, and goes on to a full one unless that finds all as it was. It returns
// the values of keys, unless the server refuses MGET.
func (w *Watcher) ask(ctx context.Context, brief bool, keys []string) (Health, []string, error) {
	if brief && w.briefSuffices() {
		if values, same, err := w.askBriefly(ctx, keys); same || err != nil {
			return Health{RunID: w.facts.RunID}, values, err
		}
	}
	if len(keys) > 0 && !w.noMGET {
		marker := mgetMarker(ctx, keys)
		h, err := w.askFully(ctx, marker)
		if w.noMGET = IsMissing(marker.command().Err()); !w.noMGET {
			_, values, _ := marker.result() // err has the error, if it matters
			return h, values, err
		}
	}
	h, err := w.askFully(ctx, getMarker(ctx))
	return h, nil, err
}

// askFully asks for the server's role and marker, and tries a write.
func (w *Watcher) askFully(ctx context.Context, marker markerRead) (Health, error) {
	persistence := time.Since(w.asked) >= persistenceEvery
	// A server that has just taken the write gets the next one in the same round trip.
	write, together := redis.NewIntCmd(ctx, "rpushx", noKey, ""), w.writable
	var last []redis.Cmder
	if w.writable = false; together {
		last = append(last, write)
	}
	err := w.facts.refresh(ctx, w.client, marker, persistence, last...)
	if w.facts.Unfit != "" && (err == nil || isReply(err)) {
		w.fresh = true
		return Health{RunID: w.facts.RunID}, nil
	}
	if w.fresh = err == nil; !w.fresh {
		return Health{}, err
	}
	if persistence {
		w.asked = time.Now()
	}
	if w.facts.Replica {
		return Health{RunID: w.facts.RunID, Refuses: "READONLY"}, nil
	}
	if !together {
		_ = w.client.Process(ctx, write) // write has the error too
	}
	refuses, err := refusalOf(write.Err())
	w.writable = refuses == "" && err == nil
	w.briefTo = time.Now().Add(fullEvery)
	return Health{RunID: w.facts.RunID, Refuses: refuses}, afterAnswer(err)
}

// afterAnswer marks the timeout of a write on a connection that has just answered a read.
func afterAnswer(err error) error {
	if timeout, ok := errors.AsType[net.Error](err); ok && timeout.Timeout() {
		return fmt.Errorf("%w: %w", errWritesWait, err)
	}
	return err
}

// isReply reports whether an error is what the server answered, rather than that it did not.
func isReply(err error) bool {
	var reply redis.Error
	return errors.As(err, &reply)
}

// takesWrites asks a server for a write that changes nothing. It returns the first word with which it refuses all writes, empty if it takes them.
func takesWrites(ctx context.Context, c *redis.Client) (refuses string, err error) {
	return refusalOf(c.RPushX(ctx, noKey, "").Err())
}

// refusalOf is takesWrites for the result of that write.
func refusalOf(err error) (refuses string, _ error) {
	if err == nil || !isReply(err) {
		return "", err
	}
	switch word, _, _ := strings.Cut(err.Error(), " "); word {
	case "READONLY", "OOM", "MISCONF", "NOREPLICAS":
		return word, nil
	case "WRONGTYPE":
		return "", nil // somebody has made such a key; the server is well
	}
	return "", err
}
