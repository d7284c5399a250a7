package proxy

import (
	"bytes"
	"path"
	"strings"

	"ringside/resp"
)

// COMMAND describes what the client's database offers: the built-in commands, and those that all of its servers have.

// describing is the entry of a subcommand of COMMAND that is answered from the offer.
func describing(reply replier) command {
	return command{run: answer(reply), inMulti: multiLocal, describes: true}
}

// orByServer is describing, except that a server answers the calls for which only it has the facts. Inside MULTI the
// offer has to do.
func orByServer(reply replier, serverKnows func(listed *serverTable, args [][]byte) bool) command {
	c := describing(reply)
	c.run = func(w *worker, cl *client, c *command, cmd resp.Command) bool {
		if !w.multi.collecting && serverKnows(listedFor(cl), cmd.Args[2:]) {
			return w.plainestServer(cl, c, cmd)
		}
		return answer(reply)(w, cl, c, cmd)
	}
	return c
}

// plainestServer passes a command on to the server of the client's database that has the fewest commands, so that the
// reply shows as little as may be that is not offered.
func (w *worker) plainestServer(cl *client, c *command, cmd resp.Command) bool {
	for _, kind := range w.offerFor(cl).kinds {
		for _, i := range kind.servers {
			if u, err := w.owner(route{server: i}, cl.proto); err == nil {
				w.pass(cl, c, cmd, u)
				return true
			}
		}
	}
	return w.anyOne(cl, c, cmd)
}

func listedFor(cl *client) *serverTable { return cl.worker.offerFor(cl).listed() }

// commandAll is COMMAND.
func commandAll(cl *client, _ resp.Command, dst []byte) []byte {
	all := listedFor(cl).commands
	dst = resp.AppendArray(dst, len(all))
	for i := range all {
		dst = all[i].AppendInfo(dst, cl.proto)
	}
	return dst
}

func commandCount(cl *client, _ resp.Command, dst []byte) []byte {
	return resp.AppendInt(dst, int64(len(listedFor(cl).commands)))
}

// commandInfo is COMMAND INFO [name ...].
func commandInfo(cl *client, cmd resp.Command, dst []byte) []byte {
	names, listed := cmd.Args[2:], listedFor(cl)
	if len(names) == 0 {
		return commandAll(cl, cmd, dst)
	}
	dst = resp.AppendArray(dst, len(names))
	for _, name := range names {
		container, sub, isSub := bytes.Cut(name, []byte("|"))
		info := listed.lookup(container)
		if info != nil && isSub {
			info = info.Sub(sub)
		}
		if info == nil {
			dst = resp.AppendNull(dst, cl.proto)
			continue
		}
		dst = info.AppendInfo(dst, cl.proto)
	}
	return dst
}

// commandList is COMMAND LIST [FILTERBY MODULE name | ACLCAT category | PATTERN pattern].
func commandList(cl *client, cmd resp.Command, dst []byte) []byte {
	args, listed := cmd.Args[2:], listedFor(cl)
	wanted := func(*resp.CommandInfo) bool { return true }
	if len(args) > 0 {
		if len(args) != 3 || !bytes.EqualFold(args[0], []byte("filterby")) {
			return resp.AppendError(dst, string(errSyntax))
		}
		value := strings.ToLower(string(args[2]))
		switch string(bytes.ToLower(args[1])) {
		case "module":
			if filtersModules(listed, args) {
				return resp.AppendError(dst, "ERR COMMAND LIST FILTERBY MODULE is not offered by ringside inside MULTI")
			}
			wanted = func(*resp.CommandInfo) bool { return false }
		case "aclcat":
			wanted = func(info *resp.CommandInfo) bool { in, _ := info.HasCategory(value); return in }
		case "pattern":
			wanted = func(info *resp.CommandInfo) bool {
				matched, err := path.Match(value, info.Name)
				return matched && err == nil
			}
		default:
			return resp.AppendError(dst, string(errSyntax))
		}
	}
	var names []string
	for info := range withSubcommands(listed.commands) {
		if wanted(info) {
			names = append(names, info.ListedName())
		}
	}
	dst = resp.AppendArray(dst, len(names))
	for _, name := range names {
		dst = resp.AppendBulk(dst, name)
	}
	return dst
}

// filtersModules reports whether the arguments of COMMAND LIST ask for the commands of a module, and there are some.
// The reply to COMMAND does not say which module a command belongs to.
func filtersModules(listed *serverTable, args [][]byte) bool {
	if len(args) != 3 || !bytes.EqualFold(args[1], []byte("module")) {
		return false
	}
	for info := range withSubcommands(listed.commands) {
		if info.Flags.Has(resp.FlagModule) {
			return true
		}
	}
	return false
}

// callsLearned reports whether args call a learned command, whose key specs may not tell all.
func callsLearned(listed *serverTable, args [][]byte) bool {
	return called(resp.Lookup(args[0]), args) == nil && called(listed.lookup(args[0]), args) != nil
}

func commandGetKeys(cl *client, cmd resp.Command, dst []byte) []byte {
	return appendKeys(dst, cl, cmd.Args[2:], false)
}

func commandGetKeysAndFlags(cl *client, cmd resp.Command, dst []byte) []byte {
	return appendKeys(dst, cl, cmd.Args[2:], true)
}

// appendKeys appends the keys of the call in args.
func appendKeys(dst []byte, cl *client, args [][]byte, withFlags bool) []byte {
	info := called(resp.Lookup(args[0]), args)
	if info == nil || !info.ArityOK(len(args)) {
		info = called(listedFor(cl).lookup(args[0]), args)
	}
	switch {
	case info == nil:
		return resp.AppendError(dst, "ERR Invalid command specified")
	case info.Class == resp.ClassOther:
		return resp.AppendError(dst, "ERR The command has no key arguments")
	case !info.ArityOK(len(args)):
		return resp.AppendError(dst, "ERR Invalid number of arguments specified for command")
	}
	positions, flags, _ := info.KeysWithFlags(args) // there are no positions if it fails
	if len(positions) == 0 && !info.Flags.Has(resp.FlagNoMandatoryKeys) {
		return resp.AppendError(dst, string(resp.ErrKeys))
	}
	dst = resp.AppendArray(dst, len(positions))
	for i, p := range positions {
		if withFlags {
			dst = resp.AppendKeyFlags(resp.AppendBulk(resp.AppendArray(dst, 2), args[p]), cl.proto, flags[i])
			continue
		}
		dst = resp.AppendBulk(dst, args[p])
	}
	return dst
}
