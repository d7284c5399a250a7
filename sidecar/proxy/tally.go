package proxy

import (
	"strconv"
	"strings"

	"ringside/cache"
	"ringside/resp"
)

// A server counts connections, and a worker's clients share theirs. Two things make up for that, and both end with the
// connection, so a sidecar that dies leaves no count behind.
//
// Lanes: a worker has up to that many feeds to a server, and subscribes a topic on one of them for each client. Up to
// there the server's own count is exact, in scripts too, and costs no further command.
//
// Tallies: the number of further clients is written in binary, as subscriptions to one shard channel for each bit that
// is set. The server adds up each bit over all workers, and one PUBSUB SHARDNUMSUB reads the sums. There can be a tally
// only if the server's own count is at least lanes, so only then is it asked for.

const (
	// lanes is not 8: Valkey 9.1 answers PUBSUB NUMSUB with a memory address while it resizes a channel's table of
	// subscribers, which the eighth begins and only further ones complete.
	lanes = 7
	// tallyBits bounds the clients of one topic that one worker has counted.
	tallyBits   = 16
	tallyPrefix = cache.Prefix + "tally:"
	// tallyOfPatterns is subscribed while any pattern has a tally. Listing those takes time for each shard channel.
	tallyOfPatterns = tallyPrefix + "patterns"
)

// subscription is one name that the feeds of one lane subscribe to.
type subscription struct {
	lane  int
	scope scope
	name  string
}

// subscriptionsFor returns the subscriptions that stand for n clients of a topic.
func subscriptionsFor(sc scope, name string, n int) []subscription {
	var all []subscription
	for lane := range min(n, lanes) {
		all = append(all, subscription{lane, sc, name})
	}
	if n <= lanes {
		return all
	}
	further := min(n-lanes, 1<<tallyBits-1)
	for bit := range tallyBits {
		if further&(1<<bit) != 0 {
			all = append(all, subscription{lanes - 1, shardScope, tallyName(sc, bit, name)})
		}
	}
	if sc == patternScope {
		all = append(all, subscription{lanes - 1, shardScope, tallyOfPatterns})
	}
	return all
}

// tallyName is "rs:tally:psubscribe:3:news.*".
func tallyName(sc scope, bit int, name string) string {
	return tallyPrefix + subscribeWords[sc] + ":" + strconv.Itoa(bit) + ":" + name
}

// parseTally returns the topic of a tallyName, and how many clients each of its subscribers stands for; 0 if the
// channel is no tally.
func parseTally(channel string) (name string, weight int64) {
	fields := strings.SplitN(strings.TrimPrefix(channel, tallyPrefix), ":", 3)
	if len(fields) != 3 {
		return "", 0
	}
	bit, err := strconv.Atoi(fields[1])
	if err != nil || bit < 0 || bit >= tallyBits {
		return "", 0
	}
	return fields[2], 1 << bit
}

// addTallies calls done with the number of a channel's subscribers, given the server's own count; with patterns, also
// of the patterns that match it. If the server cannot be asked, its own count stands: a PUBLISH has been made by then.
func (u *upstream) addTallies(counted int64, sc scope, channel string, patterns bool, done func(int64)) {
	if counted < lanes {
		done(counted)
		return
	}
	names := []string{tallyOfPatterns}
	for bit := range tallyBits {
		names = append(names, tallyName(sc, bit, channel))
	}
	u.sumTallies(names, func(sum int64, ofPatterns bool) {
		if !patterns || !ofPatterns {
			done(counted + sum)
			return
		}
		all := tallyPrefix + subscribeWords[patternScope] + ":*"
		u.query([]string{"PUBSUB", "SHARDCHANNELS", all}, func(v resp.Value) {
			var matching []string
			for _, e := range v.Elems {
				if pattern, _ := parseTally(e.Text); matchGlob(pattern, channel) {
					matching = append(matching, e.Text)
				}
			}
			u.sumTallies(matching, func(more int64, _ bool) { done(counted + sum + more) })
		})
	})
}

// sumTallies calls done with the number of clients that these channels stand for, and with whether tallyOfPatterns is
// among them and subscribed.
func (u *upstream) sumTallies(names []string, done func(sum int64, ofPatterns bool)) {
	u.query(append([]string{"PUBSUB", "SHARDNUMSUB"}, names...), func(v resp.Value) {
		sum, ofPatterns := int64(0), false
		for i := 0; i+1 < len(v.Elems); i += 2 {
			name, workers := v.Elems[i].Text, v.Elems[i+1].Int
			_, weight := parseTally(name)
			sum += weight * workers
			ofPatterns = ofPatterns || name == tallyOfPatterns && workers > 0
		}
		done(sum, ofPatterns)
	})
}

// tallyQuery is the task of a command about tallies. It gets the zero Value if there is no reply.
type tallyQuery func(resp.Value)

// query sends a command that follows up a reply. Requests bound how many there are, so it needs no room.
func (u *upstream) query(args []string, answered tallyQuery) {
	if !u.ready {
		answered(resp.Value{})
		return
	}
	u.send(resp.AppendCommandString(nil, args...), errand(answered), 0)
}

// replied implements task.
func (q tallyQuery) replied(_ *worker, _ *upstream, _ int32, frame []byte) {
	v, _, _ := resp.Decode(frame) // the scanner has accepted the frame
	q(v)
}

// refused implements task.
func (q tallyQuery) refused(*worker, int32, error) { q(resp.Value{}) }
