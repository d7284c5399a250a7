package proxy

import (
	"bytes"
	"strconv"
	"time"

	"ringside/resp"
	"ringside/sidecar/topology"
)

// Database 0 is spread over the ring or whole; databases 1 to 15 are whole. A whole database is the database of that
// number on one cache server, and its commands go there as they are. Only database 0 has rows and reserved names.

// noDatabase is client.db after a refused SELECT. Many clients ignore the refusal, and would go on to read, write or
// flush a database that they did not mean.
const noDatabase = -1

const (
	errDatabase = resp.Refusal("ERR DB index is out of range")
	// errDatabaseFormat begins with Redis's words, by which clients know the case.
	errDatabaseFormat = errDatabase + ": a cluster of format 1 has only database 0; run `ringside cluster upgrade`"
	errUnselected     = resp.Refusal("ERR no database is selected, because this connection's last SELECT was refused; " +
		"send a SELECT that succeeds")
)

// databaseCommands is the part of commandTable for commands that name a database, or need a whole one.
func databaseCommands() map[string]command {
	return map[string]command{
		"select": {run: ofWholes((*wholeDatabases).selectDatabase), inMulti: multiImmediate},
		"wait":   waitEntry(replicatedMark),
		"copy":   {databases: copyDatabases},
		"move":   {databases: moveDatabases},
		"swapdb": {databases: swapDatabases, run: (*worker).together, inMulti: multiIfWhole},
	}
}

// selectDatabase is SELECT. It waits until nothing is owed, since what follows takes another connection.
func (wd *wholeDatabases) selectDatabase(cl *client, c *command, cmd resp.Command) bool {
	w := wd.worker
	if cl.owed > 0 && !w.multi.collecting {
		return false
	}
	db, err := parseDatabase(cmd.Args[1], w.routes.topology)
	if err != nil {
		db = noDatabase
	}
	cl.selectDatabase(db)
	switch {
	case cl.inMulti():
		return w.multi.queueSelect(cl, c, cmd)
	case err != nil && w.multi.collecting:
		w.multi.collected = resp.AppendError(w.multi.collected, err.Error())
	case err != nil:
		cl.refuse(w, err)
	default:
		wd.openSpare(db, cl.proto)
		return answer(ok)(w, cl, c, cmd)
	}
	return true
}

// parseDatabase reads the number of a database that the cluster has. A sidecar without a topology accepts any.
func parseDatabase(arg []byte, t *topology.Topology) (int, error) {
	n, err := strconv.ParseInt(string(arg), 10, 64)
	switch {
	case err != nil || strconv.FormatInt(n, 10) != string(arg): // Redis takes neither +1 nor 01
		return 0, errNumber
	case n != int64(int32(n)):
		return 0, resp.Refusal("ERR value is out of range, value must between -2147483648 and 2147483647")
	case n < 0 || n >= topology.Databases:
		return 0, errDatabase
	case n > 0 && t != nil && t.Format() == topology.Format1:
		return 0, errDatabaseFormat
	}
	return int(n), nil
}

// databaseSet has a bit for each database.
type databaseSet uint16

func (s databaseSet) with(db int) databaseSet { return s | 1<<db }
func (s databaseSet) has(db int) bool         { return s&(1<<db) != 0 }

// databaseArgs returns the arguments of a call that are numbers of databases.
type databaseArgs func(args [][]byte) [][]byte

func moveDatabases(args [][]byte) [][]byte { return args[2:] }
func swapDatabases(args [][]byte) [][]byte { return args[1:] }

func copyDatabases(args [][]byte) (named [][]byte) {
	for i := 3; i+1 < len(args); i++ {
		if bytes.EqualFold(args[i], []byte("db")) {
			i++
			named = append(named, args[i])
		}
	}
	return named
}

// named returns the databases that a call concerns, the selected one included. An argument that is no number is
// left to the server, which has the right words for it.
func (wd *wholeDatabases) named(db int, c *command, args [][]byte) (databaseSet, error) {
	all := databaseSet(0).with(db)
	if c.databases == nil {
		return all, nil
	}
	for _, arg := range c.databases(args) {
		switch other, err := parseDatabase(arg, wd.worker.routes.topology); err {
		case nil:
			all = all.with(other)
		case errDatabase, errDatabaseFormat:
			return 0, err // the server may have such a database, where no client would find the key again
		}
	}
	return all, nil
}

// enter is the first step of a command on data, for a client outside database 0 and for a command that names
// another database. It reports whether the command may go on. If it may not and there is no error, the client waits.
func (wd *wholeDatabases) enter(cl *client, c *command, args [][]byte) (bool, error) {
	if cl.db == noDatabase {
		return false, errUnselected
	}
	all, err := wd.named(cl.db, c, args)
	if err != nil {
		return false, err
	}
	for db := 1; all>>db != 0; db++ {
		if _, placed := wd.route(db); all.has(db) && !placed {
			return false, wd.awaitPlacement(cl, db)
		}
	}
	if len(wd.worker.openings.waiting) > 0 {
		wd.endPlacementWait(cl)
	}
	if c.databases == nil {
		return true, nil
	}
	err = wd.checkAcross(cl.db, all, c, args)
	return err == nil, err
}

// crossSlotEvery is how often a sidecar logs the cure for CROSSSLOT.
const crossSlotEvery = time.Minute

// crossSlot returns the refusal of keys that do not lie together. The reply has Redis Cluster's words, which clients
// match, so the cure goes to the log.
func (w *worker) crossSlot() error {
	next := &w.server.nextCrossSlot
	if due := next.Load(); w.now >= due && next.CompareAndSwap(due, w.now+int64(crossSlotEvery)) {
		w.server.lastCrossSlot.Store(new(time.Now()))
		warning := "a client got CROSSSLOT: database 0 is spread, so keys that are used together need one {tag}. " +
			"To allow any keys, run `ringside database move 0 --to SERVER`, which keeps the present ones, " +
			"or end the client's URL in /1 or the number of another unused database"
		if !w.server.cfg.SplitTransactions {
			warning += ". For the batches of a cache library, `split_transactions: true` is enough"
		}
		w.server.log.Warn(warning)
	}
	return errCrossSlot
}

// LastCrossSlot returns when a client last got CROSSSLOT, to within a minute; the zero time if none has.
func (s *Server) LastCrossSlot() time.Time {
	if at := s.lastCrossSlot.Load(); at != nil {
		return *at
	}
	return time.Time{}
}
