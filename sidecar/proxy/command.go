package proxy

import (
	"strings"

	"ringside/resp"
)

// command is all that the proxy does with one command or subcommand: an entry of commandTable. The zero value of a
// field is the usual treatment. Arity, flags and key positions are in info.
type command struct {
	info  *resp.CommandInfo // set by newCommands
	index int               // of its counters: info.Index

	// run begins the request. If the entry has none, the command goes to the server that owns its keys, or is refused
	// if it has no keys.
	run handler
	// data: the command reads or writes keys of the selected database. Set by newCommands.
	data bool
	// whole runs in place of run in the databases 1 to 15. newCommands sets it for commands on data, which go to the
	// database's server as they are, unless the entry has one; nil: run does.
	whole handler
	// databases finds the other databases that a call names; nil: it names none.
	databases databaseArgs
	// whyNot is the reason that a refusal of the command gives.
	whyNot string
	// anyArity: no handler relies on the built-in arity, so that of the cache servers counts. Set by newCommands.
	anyArity bool
	// describes: the reply describes commands, so the cache servers are asked for theirs first.
	describes bool
	// beforeAuth allows the command before the client has given the password.
	beforeAuth bool
	// onlyReads allows the command to a read-only user. Set by newCommands.
	onlyReads bool
	// subscribed runs in place of run for a client that is subscribed and speaks RESP2; nil: the command is refused.
	subscribed handler
	// subscribes marks SUBSCRIBE, UNSUBSCRIBE and their kin, which do not wait for each other's replies.
	subscribes bool

	// split says how the command is divided among the servers of its keys; nil: it needs them all on one.
	split *splitRule

	// row answers for a key that is a row; nil: the command is refused on a row.
	row rowHandler
	// near: the command is GET, which the near cache may answer at once.
	near bool
	// expires: the command sets or clears an expiry, which a refusal on a row explains.
	expires bool

	// inMulti is what happens to the command between MULTI and EXEC.
	inMulti multiMode
	// commits: the command runs the queued transaction. Its keys are the transaction's, and its refusal discards it.
	commits bool

	// sorts: the command may read keys that it makes from patterns.
	sorts bool
	// allKeys: the command is about all keys and names none, so any hand-over concerns it.
	allKeys bool
	// allDatabases: so it is in every database, whichever is selected.
	allDatabases bool
	// teach gives a server the script or function that the call needs; nil: the command runs none.
	teach func(w *worker, u *upstream, args [][]byte)

	// timeout finds the argument that limits a blocking command's wait; nil: the command never blocks.
	timeout timeoutArg
	// mark is a command that precedes the call on the client's own connection: see wait.go.
	mark []byte
	// fromNow: the argument $ stands for entries that arrive from now on: see streamids.go.
	fromNow bool
}

// handler begins a request. It returns false, having done nothing, when the command must wait for earlier ones of this
// connection: it is tried again when one of their writes has ended, and when all have.
type handler func(w *worker, cl *client, c *command, cmd resp.Command) bool

// multiMode is what happens to a command between MULTI and EXEC.
type multiMode uint8

const (
	multiByKeys    multiMode = iota // queued for the server of its keys; newCommands refuses it if it has none
	multiByChannel                  // in format 1 queued for the server of its channel, else as multiAnywhere
	multiAnywhere                   // queued for the server that the other commands need
	multiLocal                      // queued, and answered by the proxy at EXEC; run must use answer or surveyor.ask
	multiImmediate                  // not queued: it runs when it arrives
	multiIfWhole                    // queued for the server of a whole database, and refused in a spread one
	multiRefused
)

// commands has every command and subcommand of package resp, by index, and the learner of all others.
type commands struct {
	list    [resp.CommandCount]*command
	learner *learner
}

// commandSlots is the number of indexes that commands may have: those of package resp, then those kept for commands
// that are learned from the cache servers.
const commandSlots = resp.CommandCount + maxLearned

// maxLearned is how many names are learned at most. Redis 8 with all of its modules has about 300.
const maxLearned = 1024

// infoAt returns the command of an index; nil if no command has it. It may be called from any goroutine.
func (t *commands) infoAt(index int) *resp.CommandInfo {
	if index < len(t.list) {
		return t.list[index].info
	}
	if added := t.learner.known.Load().added; index-len(t.list) < len(added) {
		return added[index-len(t.list)]
	}
	return nil
}

// ofCall returns the treatment of a call that dispatch has accepted before, such as a queued one; nil if it is unknown.
// Unlike resp.Resolve it knows learned commands and arities.
func (t *commands) ofCall(args [][]byte) *command {
	if info := called(resp.Lookup(args[0]), args); info != nil && info.ArityOK(len(args)) {
		return t.list[info.Index]
	}
	latest, name := t.learner.known.Load().latest, strings.ToLower(string(args[0]))
	if len(args) > 1 && (latest[name] == nil || latest[name].info.Subcommands != nil) {
		name += "|" + strings.ToLower(string(args[1]))
	}
	return latest[name]
}

// newCommands joins commandTable with the commands of package resp.
func newCommands() *commands {
	t, entries := &commands{learner: newLearner()}, commandTable()
	all := resp.Commands()
	for i := range all {
		container := entries[all[i].Name]
		t.list[all[i].Index] = completed(&all[i], container)
		for j := range all[i].Subcommands {
			sub := &all[i].Subcommands[j]
			entry, ok := entries[sub.Name]
			if !ok {
				entry = container
			}
			t.list[sub.Index] = completed(sub, entry)
		}
	}
	return t
}

// completed returns an entry with what follows from the command's keys.
func completed(info *resp.CommandInfo, c command) *command {
	c.info, c.index = info, info.Index
	c.onlyReads = onlyReads(&c)
	c.anyArity = c.describes || c.run == nil && info.Class != resp.ClassOther && c.teach == nil && c.databases == nil
	if c.run == nil {
		switch info.Class {
		case resp.ClassSingle:
			c.run = (*worker).single
		case resp.ClassMulti:
			c.run = (*worker).together
		default:
			c.run = (*worker).refuse
		}
	}
	if info.Flags.Has(resp.FlagMovablekeys) {
		c.run = orServersError(c.run)
	}
	hasKeys := info.Class != resp.ClassOther && !info.Flags.Has(resp.FlagPubsub)
	c.data = c.data || c.whyNot == "" && (hasKeys || c.allKeys || c.databases != nil)
	if c.data && c.whole == nil {
		c.whole = (*worker).passWhole
	}
	if c.inMulti == multiByKeys && info.Class == resp.ClassOther {
		c.inMulti = multiRefused
	}
	return &c
}

// handlerIn returns what begins the command for a client of a database.
func (c *command) handlerIn(db int) handler {
	if db > 0 && c.whole != nil {
		return c.whole
	}
	return c.run
}

// asUsual is command.subscribed of a command that a subscription does not change.
func asUsual(w *worker, cl *client, c *command, cmd resp.Command) bool { return c.run(w, cl, c, cmd) }
