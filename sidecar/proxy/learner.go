package proxy

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ringside/resp"
	"ringside/sidecar/topology"
)

// The built-in table is that of Redis 7.0. What a cache server has besides is learned from its reply to COMMAND, when a
// client first makes a call that the built-in table does not accept. That call waits for the reply. Each process is
// asked, so a server that joins or restarts is asked too, and the reply serves all loops.

const (
	// relearnAfter is how old a reply must be for a call that no server accepts to have it renewed in the background: a
	// module can be loaded without a restart.
	relearnAfter = 10 * time.Second
	// retryAfter is how long a server that could not be asked is left alone.
	retryAfter = time.Second
)

// learner asks the cache servers for their commands. Its methods may be called from any loop.
type learner struct {
	known atomic.Pointer[knowledge]
	// offers has the latest offer for each database.
	offers [topology.Databases]atomic.Pointer[offer]

	mu      sync.Mutex // guards the maps; held while known is replaced
	asking  map[process]bool
	waiting map[*client]bool // until the next reply or failure
}

// process is one run of a cache server.
type process struct{ name, addr, runID string }

func processOf(c *topology.Cache) process { return process{c.Name, c.Addr, c.RunID} }

// knowledge is what has been learned so far. It is replaced, never changed.
type knowledge struct {
	replies map[process]commandReply
	// latest has the last treatment learned under each name, and added the commands that the built-in table lacks, by
	// index less resp.CommandCount. Neither forgets a name, since counters and queued transactions refer to it.
	latest map[string]*command
	added  []*resp.CommandInfo
}

// commandReply is what came of asking one process.
type commandReply struct {
	at        int64        // worker.now
	table     *serverTable // nil: the process could not be asked, because of err
	err       error
	forbidden bool // it does not allow COMMAND, so table is the built-in one
}

func newLearner() *learner {
	l := &learner{asking: map[process]bool{}, waiting: map[*client]bool{}}
	l.known.Store(&knowledge{replies: map[process]commandReply{}, latest: map[string]*command{}})
	return l
}

// await has a client's next command dispatched again when more is known than in k.
func (l *learner) await(cl *client, k *knowledge) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.known.Load() != k {
		wakeForCommands(cl)
		return
	}
	l.waiting[cl] = true
}

// wakeForCommands has the command of a client looked at again, on its loop.
func wakeForCommands(cl *client) {
	w := cl.worker
	w.loop.Submit(func() {
		if w.turn(); w.roster.clients[cl.id] == cl {
			cl.ordering = false
			cl.goOn()
		}
	})
}

// ask sends COMMAND to a process, unless that is under way or more is known than in k. It uses a connection of its own:
// the reply is long, and a server that has not joined the ring yet may be asked too.
func (l *learner) ask(w *worker, p process, k *knowledge) {
	l.mu.Lock()
	needless := l.asking[p] || l.known.Load() != k
	if !needless {
		l.asking[p] = true
	}
	l.mu.Unlock()
	if needless {
		return
	}
	q := &commandQuery{learner: l, process: p}
	u := w.newUpstream(upstreamKey{name: p.name, addr: p.addr, proto: 2})
	u.retired, u.bare = true, true // closes when it has been answered
	if err := u.room(); err != nil {
		q.refused(w, 0, err)
		return
	}
	u.sendCommand(errand(q), 0, []byte("COMMAND"))
}

// commandQuery is the task of ask.
type commandQuery struct {
	learner *learner
	process process
}

// replied implements task. The reply is read off the loop, since that takes milliseconds.
func (q *commandQuery) replied(w *worker, _ *upstream, _ int32, frame []byte) {
	frame, now := bytes.Clone(frame), w.now
	w.server.goroutines.Go(func() {
		reply := readCommandReply(q.process.name, frame)
		reply.at = now
		q.learner.record(w.server, q.process, reply)
	})
}

// refused implements task.
func (q *commandQuery) refused(w *worker, _ int32, err error) {
	q.learner.record(w.server, q.process, commandReply{at: w.now, err: err})
}

// readCommandReply reads a server's reply to COMMAND.
func readCommandReply(server string, frame []byte) commandReply {
	switch string(resp.ErrorCode(frame)) {
	case "BUSY", "LOADING", "MASTERDOWN":
		return commandReply{err: &CacheDownError{Server: server, Err: errors.New(string(resp.ErrorText(frame)))}}
	}
	if v, _, err := resp.Decode(frame); err == nil {
		if commands, err := resp.ParseCommands(v); err == nil && len(commands) > 0 {
			return commandReply{table: newServerTable(commands)}
		}
	}
	return commandReply{table: builtInTable(), forbidden: true}
}

// builtInTable stands for the table of a server that does not show its own.
var builtInTable = sync.OnceValue(func() *serverTable { return newServerTable(resp.Commands()) })

// record publishes what came of asking a process, and wakes the clients that wait.
func (l *learner) record(s *Server, p process, reply commandReply) {
	l.mu.Lock()
	before := l.known.Load()
	l.known.Store(before.with(p, reply, s.deps.Topology.Current()))
	delete(l.asking, p)
	for cl := range l.waiting {
		wakeForCommands(cl)
	}
	clear(l.waiting)
	l.mu.Unlock()
	if reply.forbidden && !before.replies[p].forbidden {
		s.log.Warn("cache server does not allow COMMAND, so only the commands of Redis 7.0 are offered; "+
			"allow it to use newer ones and modules", "server", p.name)
	}
}

// with returns k with a reply, and without the processes that have left the topology.
func (k *knowledge) with(p process, reply commandReply, t *topology.Topology) *knowledge {
	next := &knowledge{replies: map[process]commandReply{}, latest: k.latest, added: k.added}
	for i := range t.Caches {
		if r, ok := k.replies[processOf(&t.Caches[i])]; ok {
			next.replies[processOf(&t.Caches[i])] = r
		}
	}
	switch earlier := k.replies[p]; {
	case reply.table == nil && earlier.table != nil:
		earlier.at = reply.at // the process is the same, so what it said still holds
		reply = earlier
	case reply.table != nil && !reply.forbidden:
		reply.table = next.learn(reply.table)
	}
	next.replies[p] = reply
	return next
}

// learn returns the table of that kind which k has already, or else t with the treatments of its commands. k is not
// published yet.
func (k *knowledge) learn(t *serverTable) *serverTable {
	for _, r := range k.replies {
		if r.table != nil && !r.forbidden && r.table.digest == t.digest {
			return r.table
		}
	}
	k.latest, k.added = maps.Clone(k.latest), slices.Clone(k.added)
	t.learned = map[*resp.CommandInfo]*learnedCommand{}
	for info := range withSubcommands(t.commands) {
		builtIn := builtInNamed(info.Name)
		switch earlier := k.latest[info.Name]; {
		case builtIn != nil && builtIn.Arity == info.Arity, isOwnCommand(info.Name):
			continue
		case builtIn != nil:
			info.Index = builtIn.Index
		case earlier != nil:
			info.Index = earlier.index
		case len(k.added) < maxLearned:
			info.Index = resp.CommandCount + len(k.added)
			k.added = append(k.added, info)
		default:
			continue
		}
		t.learned[info] = newLearnedCommand(info)
		k.latest[info.Name] = t.learned[info].usual
	}
	return t
}
