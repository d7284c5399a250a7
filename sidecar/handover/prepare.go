package handover

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/durability"
	"ringside/internal/keyplace"
	"ringside/sidecar/topology"
)

// readyName is the key under which a server keeps for which epoch, and as which process, it was last made ready.
const readyName = cache.Prefix + "ready"

var (
	errAnotherRun     = errors.New("it was restarted or replaced meanwhile")
	errRecordsChanged = errors.New("another sidecar makes it ready at the same time")
)

// records are the texts of the two keys by which a server says whose it is; empty: the key is not there.
type records struct{ marker, ready string }

func readyText(epoch uint64, runID string) string { return fmt.Sprintf("%d %s", epoch, runID) }

// readied returns what the ready record says; nothing if it cannot be read.
func (r records) readied() (epoch uint64, runID string) {
	_, _ = fmt.Sscan(r.ready, &epoch, &runID)
	return epoch, runID
}

func readRecords(ctx context.Context, c redis.Cmdable) (records, error) {
	both, err := c.MGet(ctx, topology.MarkerName, readyName).Result()
	if err != nil {
		return records{}, err
	}
	var r records
	r.marker, _ = both[0].(string)
	r.ready, _ = both[1].(string)
	return r, nil
}

// writeRecords replaces a server's records if they are still was.
func (c *Carrier) writeRecords(ctx context.Context, conn redis.Scripter, was, next records) error {
	done, err := c.scripts.records.Run(ctx, conn, []string{topology.MarkerName, readyName}, was.marker, was.ready, next.marker, next.ready).Bool()
	if err == nil && !done {
		return errRecordsChanged
	}
	return err
}

// Prepare is Admit without an order, for a caller that needs only the run_id.
func (c *Carrier) Prepare(ctx context.Context, server string, epoch uint64) (runID string, err error) {
	p, err := c.Admit(ctx, server, epoch, NoOrder)
	return p.RunID, err
}

// admitTries bounds how often Admit looks anew because another sidecar has changed the server's records.
const admitTries = 10

// Admit makes the process at a server's address ready to be named by the next topology; epoch is that of the present
// one. The process is tried, gets this cluster's marker, and is emptied if candidate.decide says so; one that the
// topology names is left alone. Any sidecar may call it, several at a time too. A *RejectedError says that the process
// may not be used; a *NewerError, errStale or a *cache.ServerError that it is not ready.
//
// If the server's address has changed, Admit first fences the former one. A primary that refuses writes is admitted as
// it is if candidate.servesUnwritten says so; Mark writes its records later.
//
// The order keeps a late sidecar from emptying a server that is in use:
//
//  1. The marker gets the epoch. A sidecar with an older topology that connects from now on does not use the server.
//  2. The connections of older topologies are ended, so nothing of theirs can be executed later.
//  3. One script empties the server and writes the ready record, if both records are still as they were read. A
//     sidecar that comes later for the same epoch finds the record; one of an earlier epoch finds the marker or, if
//     that was evicted, the names of the connections.
func (c *Carrier) Admit(ctx context.Context, server string, epoch uint64, order Order) (p topology.Process, err error) {
	conn, done, err := c.single(server)
	if err != nil {
		return p, err
	}
	defer done()
	for range admitTries {
		if p, err = c.admit(ctx, conn, server, epoch, order); !errors.Is(err, errRecordsChanged) {
			break
		}
	}
	err = cmp.Or(writeRefusal(err), err)
	if _, rejected := errors.AsType[*RejectedError](err); rejected {
		return p, err
	}
	return p, serverError(server, err)
}

func (c *Carrier) admit(ctx context.Context, conn *redis.Conn, server string, epoch uint64, order Order) (topology.Process, error) {
	t := c.deps.Current()
	i := t.CacheIndex(server)
	if i < 0 || t.Epoch > epoch && order == NoOrder {
		return topology.Process{}, errStale
	}
	s := &t.Caches[i]
	facts, err := cache.Examine(ctx, conn)
	if err != nil {
		return topology.Process{}, err
	}
	p := topology.Process{RunID: facts.RunID, ReplID: facts.ReplID, Kept: KeepReasonOf(facts)}
	switch twin := t.Twin(server, facts.RunID); {
	case twin != "":
		return p, reject("the server at %s is %s, which is in the ring already", s.Addr, twin)
	case facts.Replica:
		return p, reject("it is a replica: name the server that takes writes")
	case facts.RunID == s.RunID && order != OrderClaim:
		return p, nil
	case facts.Unfit != "":
		return p, reject("%s", facts.Unfit)
	}
	if p.Kept == "" && s.Gen == 0 { // snapshots count only at the first join, so a server in use keeps its mode
		snapshots, err := durability.SnapshotsOf(ctx, conn)
		if err != nil {
			return p, err
		}
		p.Kept = topology.KeepReason(snapshots)
	}
	if facts.RunID != s.RunID {
		c.fenceFormer(ctx, t, s)
	}
	was, err := readRecords(ctx, conn)
	if err != nil {
		return p, err
	}
	met, err := c.inspect(ctx, conn, t, s, facts, was, order)
	if err != nil {
		return p, err
	}
	if met.owner == ours && met.marker.Epoch > max(epoch, t.Epoch) {
		return p, c.newer(met.marker.Epoch)
	}
	readyAt, readyRun := was.readied()
	if met.owner != ours || readyRun != facts.RunID || readyAt < epoch {
		met.marker, err = c.takeIn(ctx, conn, t, met, was, epoch, facts.RunID)
		if p.ReadOnly = writeRefusal(err) != nil && met.servesUnwritten(); p.ReadOnly {
			err = c.dismissOlder(ctx, conn, met, epoch)
		}
		if err != nil {
			return p, err
		}
	}
	if met.marker.Found {
		p.Kept = topology.CameWithKeys
	}
	if met.first && met.marker.Found {
		strays, err := countMisplaced(ctx, conn, t, server)
		if err != nil {
			return p, err
		}
		p.Unadopted = strays.Count > 0
	}
	if err := c.restoreSteps(ctx, conn, t, server); err != nil {
		return p, err
	}
	if again, err := cache.Examine(ctx, conn); err != nil || again.RunID != p.RunID {
		return p, cmp.Or(err, errAnotherRun)
	}
	return p, nil
}

// inspect gathers what decides about a process. It changes nothing.
func (c *Carrier) inspect(ctx context.Context, conn *redis.Conn, t *topology.Topology, s *topology.Cache, facts cache.Facts, was records, order Order) (candidate, error) {
	m, err := topology.ParseMarker(was.marker)
	if err != nil && order == NoOrder {
		return candidate{}, reject("its key %s is no marker of ringside: delete it, or run `ringside cache claim %s`", topology.MarkerName, s.Name)
	}
	var onlookers []cache.Onlooker
	if !m.Of(t.Identity()) {
		if onlookers, err = cache.Onlookers(ctx, conn); err != nil && !cache.IsMissing(err) {
			return candidate{}, err
		}
	}
	_, readyRun := was.readied()
	met := candidate{
		name: s.Name, marker: m, owner: ownershipOf(t.Identity(), s.Name, m, onlookers), order: order,
		first: s.Gen == 0, joining: s.State == topology.Joining, shareless: s.Weight == 0, superseded: s.Superseded(t.Format()),
		keep:  t.KeepsPlainKeys(s) || s.PlainKeys == "" && (KeepReasonOf(facts) != "" || m.Found) || c.deps.Keeps != nil && c.deps.Keeps(s.Name),
		known: facts.RunID == readyRun || facts.RunID == s.GivenUp || facts.RunID == s.RunID,
	}
	if keyplace.PoolOf(t).Intact() && met.owner == unmarked {
		met.known = true // twemproxy uses whatever answers at the address, and may have been the first to write there
	}
	met.replaced = wasReplaced(s, facts.RunID, was)
	if met.whole, err = countWhole(ctx, conn, t, s.Name); err != nil {
		return met, err
	}
	if met.owner < foreign && met.needsCount() || order != NoOrder {
		met.keys, err = cache.CountKeys(ctx, conn)
	}
	return met, err
}

// takeIn does what is decided for a candidate, and returns the marker that it has then.
func (c *Carrier) takeIn(ctx context.Context, conn *redis.Conn, t *topology.Topology, met candidate, was records, epoch uint64, runID string) (topology.Marker, error) {
	act, err := met.decide()
	if err != nil {
		return topology.Marker{}, err
	}
	marker := raised(met.marker, epoch)
	if met.owner != ours || act == useEmptied {
		marker = topology.Marker{Epoch: epoch}
	}
	marker = c.stamped(marker, t, met.name)
	marker.Found = marker.Found || act == useAsItIs && met.keys > 0 && (met.first || met.order == OrderClaim)
	next := records{marker: marker.String(), ready: readyText(epoch, runID)}
	if met.owner != ours && act == useAsItIs {
		if err := cache.DeleteEntries(ctx, conn); err != nil {
			return marker, err
		}
	}
	// Step 1 leaves out a server that is flushed by order: with our marker it would count as ours, keys and all.
	if met.order != OrderFlush {
		marked := records{marker: next.marker, ready: was.ready}
		if err := c.writeRecords(ctx, conn, was, marked); err != nil {
			return marker, err
		}
		was = marked
	}
	if err := c.dismissOlder(ctx, conn, met, epoch); err != nil {
		return marker, err
	}
	if act == useAsItIs {
		err = c.writeRecords(ctx, conn, was, next)
	} else {
		w := warrant{
			cause: causeOutdated, ours: met.owner == ours || met.owner == unmarked && met.known, disposable: !met.keep,
			unused: met.owner != foreignLive && t.Twin("", runID) == "", ordered: met.order == OrderFlush,
		}
		if w.ordered {
			w.cause = causeFlushFlag
		}
		err = c.emptyServer(ctx, conn, met.name, w, met.keys, was, next)
		if err == nil && !w.ordered && met.keys > 0 {
			c.noteEmptying(met.name, met.keys)
		}
	}
	kept := met.keep || len(t.DatabasesOn(met.name)) > 0
	if err == nil && kept && met.owner == unmarked && met.keys+met.whole == 0 && !met.first && !met.known {
		c.log.Warn("a cache server that keeps its plain keys has come back empty: what it held is not served. "+
			"If its files are elsewhere, restart it with them", "server", met.name)
	}
	if err == nil {
		c.log.Info("a cache server is ready", "server", met.name, "run_id", runID, "epoch", epoch, "emptied", act == useEmptied)
	}
	return marker, err
}

// dismissOlder ends the connections by which sidecars with an older topology send plain keys. It fails if one has a
// later topology. A server that does not list its connections has to do without.
func (c *Carrier) dismissOlder(ctx context.Context, conn *redis.Conn, met candidate, epoch uint64) error {
	list, err := c.hindering(ctx, conn, met.name, func(caller topology.Caller) bool { return caller.Epoch != epoch })
	for _, one := range list {
		if one.caller.Epoch > epoch && met.order == NoOrder {
			return c.newer(one.caller.Epoch)
		}
	}
	for _, one := range list {
		if err == nil && one.caller.Epoch < epoch {
			err = c.kill(ctx, conn, met.name, one)
		}
	}
	if cache.IsMissing(err) {
		return nil
	}
	return err
}

// Mark gives the process that the topology names for a server its records again, after an eviction, a FLUSHALL or an
// upgrade of the cluster. They are the proof that its data is this cluster's when it comes back as another process.
func (c *Carrier) Mark(ctx context.Context, server string) error {
	t := c.deps.Current()
	cfg, err := c.deps.Servers.Config(server)
	i := t.CacheIndex(server)
	if err != nil || i < 0 || cfg.RunID == "" {
		return serverError(server, cmp.Or(err, ErrMoved))
	}
	client := c.deps.Servers.Open(cfg, c.cfg.StepTimeout)
	defer client.Close()
	epoch := max(t.Caches[i].Gen, t.Identity().Upgraded)
	if err := c.raise(ctx, client, server, epoch); err != nil {
		return err
	}
	was, err := readRecords(ctx, client)
	if _, run := was.readied(); err == nil && run != cfg.RunID {
		// As Admit writes it: with the epoch before the one that names the process. wasReplaced depends on that.
		ready := readyText(max(t.Caches[i].Gen, 1)-1, cfg.RunID)
		err = c.writeRecords(ctx, client, was, records{marker: was.marker, ready: ready})
	}
	if errors.Is(err, errRecordsChanged) {
		return nil // by another sidecar that does the same
	}
	return serverError(server, err)
}

// Empty returns how many keys a server has in database 0 that are not ringside's own marks.
func (c *Carrier) Empty(ctx context.Context, server string) (keys int64, err error) {
	conn, done, err := c.single(server)
	if err != nil {
		return 0, err
	}
	defer done()
	ctx, cancel := context.WithTimeout(ctx, c.cfg.StepTimeout)
	defer cancel()
	pipe := conn.TxPipeline()
	size := pipe.DBSize(ctx)
	own := pipe.Exists(ctx, topology.MarkerName, readyName)
	if _, err := pipe.Exec(ctx); err != nil {
		return 0, serverError(server, err)
	}
	return size.Val() - own.Val(), nil
}

// single returns one connection to whatever process a server is now.
func (c *Carrier) single(server string) (*redis.Conn, func(), error) {
	cfg, err := c.deps.Servers.Config(server)
	if err != nil {
		return nil, nil, serverError(server, err)
	}
	cfg.RunID = ""
	client := c.deps.Servers.Open(cfg, c.cfg.StepTimeout)
	conn := client.Conn()
	return conn, func() { _, _ = conn.Close(), client.Close() }, nil
}
