package pollrelay

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
)

// The search runs every interleaving of two pollers, a follower and one cache server, with the product's sightings.
// Anybody may be paused between any two steps. The server may lose either key, be set back to any earlier state of its
// own, and have a replica that lags.
//
// Time is the number of writes that the shard has taken, and an answer is the time at which the shard was asked. So an
// answer is stale if the follower gives it a later date.

// rules are those of the protocol. Each can be left out.
type rules struct {
	acknowledged bool // a poller asks the shard only after the server has appended its ticket
	sent         bool // a probe counts from its sending, and not from its reply
	process      bool // nobody reads the keys on a replica
	chain        bool // a date needs both tickets in the list; otherwise the list is a counter with an id
}

var allRules = rules{acknowledged: true, sent: true, process: true, chain: true}

// stored is the two keys.
type stored struct {
	list   string // one byte for each ticket
	count  int    // of the tickets since the list was last lost
	id     int    // changes when the list is lost
	answer storedAnswer
}

type storedAnswer struct {
	ticket    byte // 0: there is no answer
	count, id int  // of the list when the ticket was appended
	asked     int
}

type pollerState struct {
	answer        storedAnswer
	appended, has bool
}

// world is one state of the search. Its slices and its map are copied before they change.
type world struct {
	now     int
	keys    stored
	earlier []stored // the states that led to keys
	pollers [2]pollerState

	probing, replied bool
	sentAt           int
	reply            stored
	seen             sightings

	polls, probes, writes, faults int // that are left
}

type step struct {
	name string
	next world
}

func ticketsOf(list string) (tickets []ticket) {
	for i := range len(list) {
		tickets = append(tickets, ticket(list[i:i+1]))
	}
	return tickets
}

// counted names a value of the counter, for the protocol without the rule chain.
func counted(id, count int) ticket { return ticket(fmt.Sprint(id, "/", count)) }

// receive takes the reply of a probe, and returns the date that the follower gives to the answer in it.
func (w *world) receive(r rules) (date time.Time, dated bool) {
	at, reply := time.Unix(int64(w.sentAt), 0), w.reply
	if !r.sent {
		at = time.Unix(int64(w.now), 0)
	}
	w.seen = maps.Clone(w.seen)
	w.probing, w.replied, w.sentAt, w.reply = false, false, 0, stored{}
	if r.chain {
		list := ticketsOf(reply.list)
		date, dated = w.seen.dateOf(ticket([]byte{reply.answer.ticket}), list)
		w.seen.note(list, at)
		return date, dated
	}
	date, dated = w.seen[counted(reply.answer.id, reply.answer.count-1)]
	w.seen[counted(reply.id, reply.count)] = at
	return date, dated
}

func (w *world) store(keys stored) {
	w.earlier = append(slices.Clone(w.earlier), w.keys)
	w.keys = keys
}

func (w world) pollerSteps(r rules, i int) (steps []step) {
	add := func(name string, change func(n *world, p *pollerState)) {
		next := w
		change(&next, &next.pollers[i])
		steps = append(steps, step{fmt.Sprint("poller ", i, " ", name), next})
	}
	p := w.pollers[i]
	if !p.appended && w.polls > 0 {
		add("appends a ticket", func(n *world, p *pollerState) {
			const listSize = 2
			keys := n.keys
			p.appended, p.answer.ticket = true, byte('a'+n.polls)
			keys.list += string(p.answer.ticket)
			keys.list = keys.list[max(len(keys.list)-listSize, 0):]
			keys.count++
			p.answer.count, p.answer.id = keys.count, keys.id
			n.polls--
			n.store(keys)
		})
	}
	if !p.has && (p.appended || !r.acknowledged) {
		add("asks the shard", func(n *world, p *pollerState) { p.has, p.answer.asked = true, n.now })
	}
	if p.has && p.appended {
		add("stores its answer", func(n *world, p *pollerState) {
			keys := n.keys
			keys.answer, *p = p.answer, pollerState{}
			n.store(keys)
		})
	}
	return steps
}

func (w world) steps(r rules) []step {
	steps := slices.Concat(w.pollerSteps(r, 0), w.pollerSteps(r, 1))
	add := func(name string, change func(n *world)) {
		next := w
		change(&next)
		steps = append(steps, step{name, next})
	}
	if w.writes > 0 {
		add("the shard takes a write", func(n *world) { n.writes, n.now = n.writes-1, n.now+1 })
	}
	if !w.probing && w.probes > 0 {
		add("the follower sends a probe", func(n *world) { n.probes, n.probing, n.sentAt = n.probes-1, true, n.now })
	}
	if w.probing && !w.replied {
		add("the server answers it", func(n *world) { n.replied, n.reply = true, n.keys })
		for _, keys := range w.earlier {
			if !r.process {
				add("a replica answers it", func(n *world) { n.replied, n.reply = true, keys })
			}
		}
	}
	if w.faults == 0 {
		return steps
	}
	lose := func(name string, keys stored) {
		add(name, func(n *world) {
			n.faults--
			n.store(keys)
		})
	}
	lose("the list is evicted", stored{id: w.faults, answer: w.keys.answer})
	lose("the server is flushed", stored{id: w.faults})
	for i, keys := range w.earlier {
		add("the server is set back", func(n *world) { n.faults, n.keys, n.earlier = n.faults-1, keys, n.earlier[:i] })
	}
	return steps
}

// search returns a shortest way to a stale answer, if there is one, and how many answers have got a date.
func search(r rules, start world) (stale string, dates int) {
	type node struct {
		world
		way *node
		by  string
	}
	visited := map[string]bool{}
	for queue := []*node{{world: start}}; len(queue) > 0; queue = queue[1:] {
		at := queue[0]
		steps := at.steps(r)
		if at.replied {
			next := at.world
			date, dated := next.receive(r)
			if dated {
				dates++
			}
			if dated && int(date.Unix()) > at.reply.answer.asked {
				way := []string{"the follower dates the answer too late"}
				for n := at; n.way != nil; n = n.way {
					way = append(way, n.by)
				}
				slices.Reverse(way)
				return strings.Join(way, "; "), dates
			}
			steps = append(steps, step{"the follower gets the reply", next})
		}
		for _, s := range steps {
			if s.next.faults == 0 && r.process {
				s.next.earlier = nil // no step needs them any more
			}
			if key := fmt.Sprint(s.next); !visited[key] {
				visited[key] = true
				queue = append(queue, &node{s.next, at, s.name})
			}
		}
	}
	return "", dates
}

// Guards P3.
func TestSearchOfTheRelay(t *testing.T) {
	stale, dates := search(allRules, world{seen: sightings{}, polls: 3, probes: 2, writes: 1, faults: 1})
	if stale != "" || dates == 0 {
		t.Errorf("%d answers have got a date: %s", dates, stale)
	}
}

func TestSearchOfTheRelayNeedsEachRule(t *testing.T) {
	for name, off := range map[string]func(*rules){
		"acknowledged": func(r *rules) { r.acknowledged = false },
		"sent":         func(r *rules) { r.sent = false },
		"process":      func(r *rules) { r.process = false },
		"chain":        func(r *rules) { r.chain = false },
	} {
		t.Run(name, func(t *testing.T) {
			r := allRules
			off(&r)
			stale, _ := search(r, world{seen: sightings{}, polls: 2, probes: 2, writes: 1, faults: 1})
			if stale == "" {
				t.Error("no stale answer was found")
			}
			t.Log(stale)
		})
	}
}
