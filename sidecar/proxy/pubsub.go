package proxy

import (
	"bytes"
	"maps"
	"slices"

	"ringside/resp"
)

// pubsubCommands is the part of commandTable for publish and subscribe.
func pubsubCommands() map[string]command {
	return map[string]command{
		"subscribe":            {run: subscribe(channelScope), subscribed: asUsual},
		"psubscribe":           {run: subscribe(patternScope), subscribed: asUsual},
		"ssubscribe":           {run: subscribe(shardScope), subscribed: asUsual},
		"unsubscribe":          {run: unsubscribe(channelScope), subscribed: asUsual},
		"punsubscribe":         {run: unsubscribe(patternScope), subscribed: asUsual},
		"sunsubscribe":         {run: unsubscribe(shardScope), subscribed: asUsual},
		"publish":              {run: (*worker).publish, inMulti: multiByChannel},
		"spublish":             {run: (*worker).publish, inMulti: multiByChannel},
		"pubsub|channels":      {run: onOwners((*worker).pubsub)},
		"pubsub|shardchannels": {run: onOwners((*worker).pubsub)},
		"pubsub|numpat":        {run: onOwners((*worker).pubsub)},
		"pubsub|numsub":        {run: onOwners((*worker).pubsubNumSub)},
		"pubsub|shardnumsub":   {run: onOwners((*worker).pubsubNumSub)},
	}
}

// pubsubCall asks all servers what is subscribed. All of them know all patterns; a channel is known where it lives.
type pubsubCall struct {
	request *request
	names   []string // of NUMSUB
	waiting int
	err     error
	most    map[string]int64 // by channel, or "" for patterns: the largest count
}

// pubsub is PUBSUB CHANNELS, SHARDCHANNELS and NUMPAT.
func (w *worker) pubsub(cl *client, c *command, cmd resp.Command) bool {
	return w.askPubSub(cl, c, cmd, nil)
}

// pubsubNumSub is PUBSUB NUMSUB and SHARDNUMSUB.
func (w *worker) pubsubNumSub(cl *client, c *command, cmd resp.Command) bool {
	names := []string{}
	for _, a := range cmd.Args[2:] {
		names = append(names, string(a))
	}
	return w.askPubSub(cl, c, cmd, names)
}

// askPubSub begins a pubsubCall. names is nil unless the reply is a count for each of them.
func (w *worker) askPubSub(cl *client, c *command, cmd resp.Command, names []string) bool {
	var ups []*upstream
	for _, i := range w.routes.owners {
		u := w.routes.upstreams[i][cl.proto-2]
		if err := u.room(); err != nil {
			cl.refuse(w, err)
			return true
		}
		ups = append(ups, u)
	}
	if len(ups) == 0 {
		cl.refuse(w, errNoCacheServer)
		return true
	}
	t := &pubsubCall{names: names, waiting: len(ups), most: map[string]int64{}}
	t.request = w.begin(cl, c, t)
	for _, u := range ups {
		u.sendCommand(t.request, 0, cmd.Args...)
	}
	return true
}

// replied implements task.
func (t *pubsubCall) replied(w *worker, _ *upstream, _ int32, frame []byte) {
	v, _, err := resp.Decode(frame)
	switch {
	case err != nil:
		t.err = err
	case v.Kind == resp.KindError:
		t.err = resp.Refusal(bytes.TrimRight(frame[1:], "\r\n"))
	case v.Kind == resp.KindInt:
		t.count("", v.Int)
	case t.names == nil:
		for _, e := range v.Elems {
			if !isOurs([]byte(e.Text)) {
				t.count(e.Text, 0)
			}
		}
	default:
		for i := 0; i+1 < len(v.Elems); i += 2 {
			t.count(v.Elems[i].Text, v.Elems[i+1].Int)
		}
	}
	t.done(w, v.Kind == resp.KindInt)
}

func (t *pubsubCall) count(name string, n int64) { t.most[name] = max(t.most[name], n) }

// refused implements task.
func (t *pubsubCall) refused(w *worker, _ int32, err error) {
	t.err = err
	t.done(w, false)
}

func (t *pubsubCall) done(w *worker, number bool) {
	t.waiting--
	if t.waiting > 0 {
		return
	}
	var out []byte
	switch {
	case t.err != nil:
		w.fail(t.request, t.err)
		return
	case number:
		out = resp.AppendInt(out, t.most[""])
	case t.names != nil:
		out = resp.AppendArray(out, 2*len(t.names))
		for _, name := range t.names {
			out = resp.AppendInt(resp.AppendBulk(out, name), t.most[name])
		}
	default:
		names := slices.Sorted(maps.Keys(t.most))
		out = resp.AppendArray(out, len(names))
		for _, name := range names {
			out = resp.AppendBulk(out, name)
		}
	}
	w.finish(t.request, out)
}
