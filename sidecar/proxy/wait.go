package proxy

import (
	"fmt"
	"time"

	"ringside/cache"
	"ringside/resp"
	"ringside/ring"
	"ringside/sidecar/topology"
)

// WAIT and WAITAOF block their connection, so they go by the client's own. A server waits for the replication offset
// of that connection's last write, and the client's writes went by shared ones. So a mark precedes the command: a write
// on the own connection, which the server replicates after all that it has acknowledged to the client.

// markName is the channel or the key of a mark. Subscribers get no messages of reserved names.
const markName = cache.Prefix + "wait"

var (
	// replicatedMark changes no key, and is taken also by a server that refuses writes for lack of replicas or memory.
	replicatedMark = resp.AppendCommandString(nil, "PUBLISH", markName, "")
	// appendedMark reaches the append-only file too, which a message does not. Only database 0 has reserved names.
	appendedMark = resp.AppendCommandString(nil, "EVAL", "#!lua flags=allow-oom\nredis.call('SELECT', 0) "+
		"redis.call('SET', ARGV[1], '') return redis.call('DEL', ARGV[1])", "0", markName)
)

// waitEntry is the entry of WAIT or WAITAOF.
func waitEntry(mark []byte) command {
	run := ofWholes((*wholeDatabases).wait)
	timeout := func(args [][]byte) (int, time.Duration) { return len(args) - 1, time.Millisecond }
	return command{run: run, whole: run, data: true, timeout: timeout, mark: mark}
}

// wait is WAIT and WAITAOF.
func (wd *wholeDatabases) wait(cl *client, c *command, cmd resp.Command) bool {
	if cl.owed > 0 {
		return false
	}
	if err := wd.checkWait(cl, spoken(c.info.Name)); err != nil {
		cl.refuse(wd.worker, err)
		return true
	}
	return wd.worker.block(cl, c, cmd)
}

// checkWait says why the server of the client's database cannot answer for all of the client's earlier writes.
func (wd *wholeDatabases) checkWait(cl *client, name string) error {
	own, whole := wd.route(cl.db)
	if !whole {
		return resp.Refusal("ERR " + name + " is not offered by ringside: database 0 is spread; SELECT one of 1 to 15, " +
			"or make it whole with `ringside database move 0 --to SERVER`")
	}
	for db := range topology.Databases {
		switch to, _ := wd.route(db); {
		case !cl.used.has(db):
		case to.server != own.server:
			return resp.Refusal(fmt.Sprintf("ERR %s cannot cover this connection's commands in database %d, which is not "+
				"whole on the same cache server: use one connection for each database", name, db))
		case cl.usedSince < wd.processes[db].replaced:
			// One Redis would have closed the connection. The client is told once, and later writes count again.
			cl.usedSince = wd.worker.now
			return resp.Refusal("ERR " + name + " cannot cover this connection's earlier writes: their cache server " +
				"has restarted or failed over since, and may have lost them; repeat them")
		}
	}
	return nil
}

// databaseProcess is the process that has a whole database.
type databaseProcess struct {
	name, runID string
	replaced    int64 // worker.now when a process left the topology without having handed the database over
}

// noteProcesses follows a change of the routes.
func (wd *wholeDatabases) noteProcesses() {
	t := wd.worker.routes.topology
	for db := range wd.processes {
		p := &wd.processes[db]
		if i := t.CacheIndex(p.name); p.runID != "" && (i < 0 || t.Caches[i].RunID != p.runID) {
			p.replaced = wd.worker.now
		}
		p.name, p.runID = "", ""
		if i := wd.routes[db].server; i != ring.None {
			p.name, p.runID = t.Caches[i].Name, t.Caches[i].RunID
		}
	}
}

// marking is the task of a mark.
type marking struct{ call *ownCall }

// sendMark sends the mark of a blocking command, if it has one.
func (t *ownCall) sendMark(u *upstream) {
	if t.blocking.mark != nil {
		t.unmarked = nil
		u.send(t.blocking.mark, errand(marking{t}), 0)
	}
}

// replied implements task. Without the mark, the server's reply to the command says nothing about the client's writes.
func (m marking) replied(_ *worker, _ *upstream, _ int32, frame []byte) {
	if text := resp.ErrorText(frame); text != nil {
		m.call.unmarked = resp.AppendError(nil, fmt.Sprintf("ERR %s needs a write of ringside's to %s, which the cache "+
			"server has refused: %s", spoken(m.call.blocking.info.Name), markName, text))
	}
}

// refused implements task. The command behind the mark fails too.
func (marking) refused(*worker, int32, error) {}
