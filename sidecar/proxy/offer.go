package proxy

import (
	"fmt"
	"iter"
	"math"
	"slices"
	"strings"
	"sync"

	"ringside/internal/each"
	"ringside/resp"
	"ringside/sidecar/topology"
)

// offer is what the servers of one database have in common. It is not changed once it is made.
type offer struct {
	// What it was made from; servers are indexes in the topology.
	known    *knowledge
	topology *topology.Topology
	servers  []uint16

	kinds   []serverKind // of those that have answered, the one with the fewest commands first
	unasked []process
	down    error // why a server could not be asked; nil: all could
	retryAt int64 // worker.now from which to try again
	// listed returns the reply to COMMAND: the built-in table, and what all of the servers have.
	listed func() *serverTable
}

// serverKind is the servers that have the same commands.
type serverKind struct {
	table   *serverTable
	servers []uint16
}

func newOffer(k *knowledge, t *topology.Topology, servers []uint16) *offer {
	o := &offer{known: k, topology: t, retryAt: math.MaxInt64}
	for _, i := range servers {
		o.servers = append(o.servers, i)
		p := processOf(&t.Caches[i])
		switch reply, asked := k.replies[p]; {
		case !asked:
			o.unasked = append(o.unasked, p)
		case reply.table == nil:
			o.down, o.retryAt = reply.err, min(o.retryAt, reply.at+int64(retryAfter))
		default:
			at := slices.IndexFunc(o.kinds, func(kind serverKind) bool { return kind.table == reply.table })
			if at < 0 {
				at, o.kinds = len(o.kinds), append(o.kinds, serverKind{table: reply.table})
			}
			o.kinds[at].servers = append(o.kinds[at].servers, i)
		}
	}
	slices.SortStableFunc(o.kinds, func(a, b serverKind) int { return len(a.table.commands) - len(b.table.commands) })
	o.listed = sync.OnceValue(func() *serverTable {
		lists := each.Map(o.kinds, func(kind serverKind) []resp.CommandInfo { return kind.table.commands })
		return newServerTable(commonCommands(resp.Commands(), lists))
	})
	return o
}

// find returns the treatment of a call that the built-in table does not accept; nil if no server accepts it either. If
// only some do, or they do not agree on its keys, it also returns the refusal. A server that could not be asked does
// not count: its keys cannot be served anyway.
func (o *offer) find(args [][]byte) (*learnedCommand, error) {
	var found *learnedCommand
	var lacking, differing []uint16
	byArity := true // all that lack the call have a command of that name
	for _, kind := range o.kinds {
		info := called(kind.table.lookup(args[0]), args)
		switch c := kind.table.learned[info]; {
		case c == nil || !info.ArityOK(len(args)):
			lacking, byArity = append(lacking, kind.servers...), byArity && info != nil
		case found == nil:
			found = c
		case c.rule != found.rule:
			differing = append(differing, kind.servers...)
		}
	}
	if found == nil || lacking == nil && differing == nil {
		return found, nil
	}
	what := spoken(found.usual.info.Name)
	if lacking == nil {
		return found, resp.Refusal(fmt.Sprintf(
			"ERR %s is not offered by ringside until all cache servers describe it alike; it differs on %s",
			what, o.names(differing)))
	}
	if byArity {
		what += " with this number of arguments"
	}
	return found, resp.Refusal(fmt.Sprintf(
		"ERR %s is not offered by ringside until all cache servers have it; it is missing on %s",
		what, o.names(lacking)))
}

// names lists servers for a refusal.
func (o *offer) names(servers []uint16) string {
	const most = 20
	slices.Sort(servers)
	var names []string
	for _, i := range servers[:min(len(servers), most)] {
		c := &o.topology.Caches[i]
		name := c.Name
		if o.known.replies[processOf(c)].forbidden {
			name += " (which does not allow COMMAND)"
		}
		names = append(names, name)
	}
	if len(servers) > most {
		names = append(names, fmt.Sprintf("and %d more", len(servers)-most))
	}
	return strings.Join(names, ", ")
}

// unknown returns Redis's refusal of a call that neither the built-in table nor any server accepts.
func (o *offer) unknown(args [][]byte) resp.Refusal {
	named := resp.Lookup(args[0])
	info := called(named, args)
	for _, kind := range o.kinds {
		if theirs := kind.table.lookup(args[0]); theirs != nil && info == nil {
			named, info = theirs, called(theirs, args)
		}
	}
	switch {
	case named == nil, info != nil && info.ArityOK(len(args)): // the latter is beyond maxLearned
		return resp.UnknownCommand(args)
	case info == nil:
		return resp.UnknownSubcommand(args)
	}
	return resp.WrongArity(info.ListedName())
}

// commonCommands returns the built-in commands and those that all lists have, sorted by name as the lists are. Of a
// command that all lists have, it takes the description that accepts the fewest calls.
func commonCommands(builtIn []resp.CommandInfo, lists [][]resp.CommandInfo) []resp.CommandInfo {
	common := slices.Clone(builtIn)
	if len(lists) == 0 {
		return common
	}
	for _, c := range lists[0] {
		var subcommands [][]resp.CommandInfo
		for _, list := range lists {
			if at, ok := searchCommands(list, c.Name); ok {
				subcommands = append(subcommands, list[at].Subcommands)
				if stricter(list[at].Arity, c.Arity) {
					c = list[at]
				}
			}
		}
		at, isBuiltIn := searchCommands(common, c.Name)
		switch {
		case len(subcommands) < len(lists), !isBuiltIn && isOwnCommand(c.Name):
		case isBuiltIn:
			c.Subcommands = commonCommands(common[at].Subcommands, subcommands)
			common[at] = c
		default:
			c.Subcommands = commonCommands(nil, subcommands)
			common = slices.Insert(common, at, c)
		}
	}
	return common
}

func searchCommands(list []resp.CommandInfo, name string) (int, bool) {
	return slices.BinarySearchFunc(list, name, func(c resp.CommandInfo, name string) int {
		return strings.Compare(c.Name, name)
	})
}

// stricter reports whether arity a accepts fewer calls than b.
func stricter(a, b int) bool { return b < 0 && (a > 0 || a < b) }

// withSubcommands yields each command, and after it its subcommands.
func withSubcommands(all []resp.CommandInfo) iter.Seq[*resp.CommandInfo] {
	return func(yield func(*resp.CommandInfo) bool) {
		for i := range all {
			if !yield(&all[i]) {
				return
			}
			for j := range all[i].Subcommands {
				if !yield(&all[i].Subcommands[j]) {
					return
				}
			}
		}
	}
}
