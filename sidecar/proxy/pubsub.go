package proxy

import (
	"bytes"
	"maps"
	"slices"

	"ringside/resp"
	"ringside/ring"
)

// pubsubCommands is the part of commandTable for publish and subscribe.
func pubsubCommands() map[string]command {
	table := map[string]command{
		"publish":              {run: publish(channelScope), inMulti: multiByChannel},
		"spublish":             {run: publish(shardScope), inMulti: multiByChannel},
		"pubsub|channels":      {run: ofHub((*hub).pubsub), inMulti: multiAnywhere},
		"pubsub|shardchannels": {run: ofHub((*hub).pubsub), inMulti: multiAnywhere},
		"pubsub|numpat":        {run: ofHub((*hub).pubsub), inMulti: multiAnywhere},
		"pubsub|numsub":        {run: ofHub((*hub).pubsub), inMulti: multiAnywhere},
		"pubsub|shardnumsub":   {run: ofHub((*hub).pubsub), inMulti: multiAnywhere},
		"pubsub|help":          {run: (*worker).anyOne, inMulti: multiAnywhere},
	}
	for sc := range scope(scopes) {
		handlers := map[string]handler{subscribeWords[sc]: subscribe(sc), unsubscribeWords[sc]: unsubscribe(sc)}
		for word, run := range handlers {
			table[word] = command{run: run, subscribed: asUsual, subscribes: true, inMulti: multiLocal}
		}
	}
	return table
}

// pubsubCall is the task of a PUBSUB command.
type pubsubCall struct {
	request *request
	servers []*upstream
	replies []resp.Value // by server
	waiting int
	err     error
	combine pubsubCombiner
}

// pubsub is PUBSUB. It asks the server on which the client publishes, so that a subscriber that it counts gets the
// client's next message. Where the channel decides that, it asks all owners.
func (h *hub) pubsub(cl *client, c *command, cmd resp.Command) bool {
	if h.publishesByChannel() {
		return onOwners(ofHub((*hub).pubsubOfOwners))(h.worker, cl, c, cmd)
	}
	u, begun := h.publisher(cl, c, h.publishRoute(cl.db))
	if u == nil {
		return begun
	}
	return h.afterDepartures(cl, u) && h.askPubSub(cl, c, cmd, []*upstream{u})
}

func (h *hub) pubsubOfOwners(cl *client, c *command, cmd resp.Command) bool {
	w := h.worker
	var servers []*upstream
	for _, i := range w.routes.owners {
		servers = append(servers, w.routes.upstreams[i][cl.proto-2])
	}
	return h.askPubSub(cl, c, cmd, servers)
}

func (h *hub) askPubSub(cl *client, c *command, cmd resp.Command, servers []*upstream) bool {
	w := h.worker
	t := &pubsubCall{servers: servers, replies: make([]resp.Value, len(servers)), waiting: len(servers)}
	t.request, t.combine = w.begin(cl, c, t), combinerOf(c, cmd.Args)
	for i, u := range servers {
		if err := u.room(); err != nil {
			t.came(w, err)
			continue
		}
		u.sendCommand(t.request, int32(i), cmd.Args...)
	}
	return true
}

// replied implements task.
func (t *pubsubCall) replied(w *worker, _ *upstream, part int32, frame []byte) {
	v, _, err := resp.Decode(frame)
	if err == nil && v.Kind == resp.KindError {
		err = resp.Refusal(bytes.TrimRight(frame[1:], "\r\n"))
	}
	t.replies[part] = v
	t.came(w, err)
}

// refused implements task.
func (t *pubsubCall) refused(w *worker, _ int32, err error) { t.came(w, err) }

func (t *pubsubCall) came(w *worker, err error) {
	if err != nil {
		t.err = err
	}
	switch t.waiting--; {
	case t.waiting > 0:
	case t.err != nil:
		w.fail(t.request, t.err)
	default:
		t.combine(w, t.servers, t.replies, func(reply []byte) { w.finish(t.request, reply) })
	}
}

// pubsubCombiner calls done with the client's reply, given one from each of the servers. None of those is an error.
type pubsubCombiner func(w *worker, servers []*upstream, replies []resp.Value, done func(reply []byte))

// combinerOf returns the combiner of a call of PUBLISH, SPUBLISH or PUBSUB; nil for other commands.
func combinerOf(c *command, args [][]byte) pubsubCombiner {
	switch c.info.Name {
	case "publish":
		return countReceivers(channelScope, string(args[1]))
	case "spublish":
		return countReceivers(shardScope, string(args[1]))
	case "pubsub|numsub":
		return countSubscribers(channelScope)
	case "pubsub|shardnumsub":
		return countSubscribers(shardScope)
	case "pubsub|numpat":
		return countPatterns
	case "pubsub|channels", "pubsub|shardchannels":
		return listChannels
	}
	return nil
}

func listChannels(_ *worker, _ []*upstream, replies []resp.Value, done func([]byte)) {
	names := map[string]bool{}
	for _, v := range replies {
		for _, e := range v.Elems {
			if !isOurs([]byte(e.Text)) {
				names[e.Text] = true
			}
		}
	}
	out := resp.AppendArray(nil, len(names))
	for _, name := range slices.Sorted(maps.Keys(names)) {
		out = resp.AppendBulk(out, name)
	}
	done(out)
}

// countPatterns needs no tallies: NUMPAT counts a pattern once, however many clients have it.
func countPatterns(_ *worker, _ []*upstream, replies []resp.Value, done func([]byte)) {
	var most int64
	for _, v := range replies {
		most = max(most, v.Int)
	}
	done(resp.AppendInt(nil, most))
}

func countReceivers(sc scope, channel string) pubsubCombiner {
	return func(_ *worker, servers []*upstream, replies []resp.Value, done func([]byte)) {
		counted := func(n int64) { done(resp.AppendInt(nil, n)) }
		servers[0].addTallies(replies[0].Int, sc, channel, sc == channelScope, counted)
	}
}

// countSubscribers takes each channel's count from the server that owns the channel, if that was asked.
func countSubscribers(sc scope) pubsubCombiner {
	return func(w *worker, servers []*upstream, replies []resp.Value, done func([]byte)) {
		pairs, waiting := replies[0].Elems, 1
		counted := func() {
			if waiting--; waiting > 0 {
				return
			}
			out := resp.AppendArray(nil, len(pairs))
			for i := 0; i+1 < len(pairs); i += 2 {
				out = resp.AppendInt(resp.AppendBulk(out, pairs[i].Text), pairs[i+1].Int)
			}
			done(out)
		}
		for i := 0; i+1 < len(pairs); i += 2 {
			channel := pairs[i].Text
			owner := w.route([]byte(channel)).server
			at := slices.IndexFunc(servers, func(u *upstream) bool {
				return owner != ring.None && u.name == w.routes.topology.Caches[owner].Name
			})
			if at < 0 || len(replies[at].Elems) != len(pairs) {
				at = 0
			}
			waiting++
			servers[at].addTallies(replies[at].Elems[i+1].Int, sc, channel, false, func(n int64) {
				pairs[i+1].Int = n
				counted()
			})
		}
		counted()
	}
}
