package proxy

import (
	"bytes"
	"slices"
	"strconv"

	"ringside/resp"
	"ringside/ring"
)

const errCursor = resp.Refusal("ERR invalid cursor")

// maxScanCount is the largest COUNT that is passed on. It is a hint, and a server answers nobody else meanwhile.
const maxScanCount = 10000

// scan is SCAN cursor [MATCH pattern] [COUNT n] [TYPE type]: one page of one server. Its guarantee is Redis's for the keys that are
// there from the first call to the last, also while they are handed over.
func (sw *sweeper) scan(cl *client, c *command, cmd resp.Command) bool {
	w := sw.worker
	cursor, ok := parseCursor(cmd.Args[1])
	if !ok {
		cl.refuse(w, errCursor)
		return true
	}
	plan, err := sw.scanPlan()
	if err != nil {
		cl.refuse(w, err)
		return true
	}
	at, more := plan.resume(cursor)
	if !more {
		r := w.newRequest(cl, c.index, kindAway)
		w.finish(r, appendPage(nil, 0, nil))
		return true
	}
	t := &scanTask{plan: plan, at: at, server: w.routes.topology.Caches[plan.passes[at.pass][at.place].index].Name}
	u, err := w.upstreamOf(t.server, cl.proto)
	if err != nil {
		cl.refuse(w, err)
		return true
	}
	args := slices.Clone(cmd.Args)
	args[1] = strconv.AppendUint(nil, at.own, 10)
	for i := 2; i+1 < len(args); i += 2 {
		if n, err := strconv.ParseInt(string(args[i+1]), 10, 64); bytes.EqualFold(args[i], []byte("count")) && err == nil && n > maxScanCount {
			args[i+1] = strconv.AppendInt(nil, maxScanCount, 10)
		}
	}
	t.r = w.begin(cl, c, t)
	u.sendCommand(t.r, 0, args...)
	return true
}

// scanPlan returns how the servers are scanned.
func (sw *sweeper) scanPlan() (*scanPlan, error) {
	w := sw.worker
	t := w.routes.topology
	if t == nil {
		return nil, errNoTopology
	}
	if sw.plan == nil {
		p := &scanPlan{}
		if since := lastChange(t); since > 0 {
			p.change = changeOf(since)
		}
		owned := ring.Counts(t.PlainTable(), len(t.Caches))
		p.passes[passFormer] = sw.scanOrder(func(i int) bool { return w.change.gate.handsOver(t.Caches[i].Name) })
		p.passes[passOwners] = sw.scanOrder(func(i int) bool { return owned[i] > 0 })
		sw.plan = p
	}
	if len(sw.plan.passes[passOwners]) == 0 {
		return nil, errNoCacheServer
	}
	return sw.plan, nil
}

// scanOrder returns the order in which some of the servers are scanned.
func (sw *sweeper) scanOrder(which func(i int) bool) []scanServer {
	w := sw.worker
	var names []string
	var index []int
	for i := range w.routes.topology.Caches {
		if which(i) {
			names = append(names, w.routes.topology.Caches[i].Name)
			index = append(index, i)
		}
	}
	order := scanOrder(names)
	for i := range order {
		order[i].index = index[order[i].index]
	}
	return order
}

// upstreamOf returns the worker's connection to a server of the topology, ready to be sent something.
func (w *worker) upstreamOf(name string, proto int) (*upstream, error) {
	i := w.routes.topology.CacheIndex(name)
	if i < 0 {
		return nil, &CacheDownError{Server: name, Err: errGone}
	}
	u := w.routes.upstreams[i][proto-2]
	return u, u.room()
}

// lists reports whether a name that a server has is a plain key that this server owns; as a former owner: that it still has to hand over. What
// else a server may hold: entries of rows, what has been left behind by a change of the topology, and names that mean rows: nobody can read them there.
func (sw *sweeper) lists(name []byte, server int, asFormer bool) bool {
	w := sw.worker
	if checkPlain(name) != nil {
		return false
	}
	to := w.route(name)
	if asFormer {
		h := w.change.handoverOf(to)
		if h == nil || server < 0 || h.From != w.routes.topology.Caches[server].Name {
			return false
		}
	} else if int(w.finalOwner(to)) != server {
		return false
	}
	if !w.change.gate.counts(to, server) {
		return false
	}
	isRow, err := w.server.keyspaces.Match(w.hasher, name, &w.key)
	return !isRow && err == nil
}

type scanTask struct {
	r      *request
	plan   *scanPlan // when the page was asked for
	at     spot
	server string
}

func (t *scanTask) replied(w *worker, _ *upstream, _ int32, frame []byte) {
	if frame[0] == '-' {
		w.stats.passedErrors++
		w.finish(t.r, frame)
		return
	}
	own, names, ok := pageOf(frame)
	if !ok {
		w.fail(t.r, errStrangeReply)
		return
	}
	cursor, err := t.plan.next(t.at, own)
	if err != nil {
		w.fail(t.r, err)
		return
	}
	// A server that has left the topology meanwhile owns nothing any more.
	index := w.routes.topology.CacheIndex(t.server)
	kept := make([][]byte, 0, names.Len())
	for {
		element, more := names.Next()
		if !more {
			break
		}
		if name, ok := resp.BulkOf(element); ok && w.sweeper.lists(name, index, t.at.pass == passFormer) {
			kept = append(kept, name)
		}
	}
	w.scratch = appendPage(w.scratch[:0], cursor, kept)
	w.finish(t.r, w.scratch)
	w.trimScratch()
}

func (t *scanTask) refused(w *worker, _ int32, err error) { w.fail(t.r, err) }

// pageOf takes the reply to SCAN apart.
func pageOf(frame []byte) (cursor uint64, names resp.Elements, ok bool) {
	page, ok := resp.ElementsOf(frame)
	if !ok || page.Len() != 2 {
		return 0, names, false
	}
	element, _ := page.Next()
	text, ok := resp.BulkOf(element)
	if !ok {
		return 0, names, false
	}
	if cursor, ok = parseCursor(text); !ok {
		return 0, names, false
	}
	if element, ok = page.Next(); !ok {
		return 0, names, false
	}
	names, ok = resp.ElementsOf(element)
	return cursor, names, ok
}

func formatCursor(n uint64) string { return strconv.FormatUint(n, 10) }

func appendPage(dst []byte, cursor uint64, names [][]byte) []byte {
	dst = resp.AppendArray(dst, 2)
	dst = resp.AppendBulk(dst, formatCursor(cursor))
	dst = resp.AppendArray(dst, len(names))
	for _, name := range names {
		dst = resp.AppendBulk(dst, name)
	}
	return dst
}
