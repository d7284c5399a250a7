package proxy

import (
	"crypto/sha256"
	"fmt"
	"strings"

	"ringside/resp"
)

// serverTable is the commands of one kind of cache server: of one version with one set of modules. It is not changed
// once the learner has published it.
type serverTable struct {
	digest   [sha256.Size]byte // equal for servers of one kind
	commands []resp.CommandInfo
	byName   map[string]*resp.CommandInfo
	// learned has the commands and subcommands that the built-in table lacks, or has with another arity.
	learned map[*resp.CommandInfo]*learnedCommand
}

// learnedCommand is the treatment of a command that follows from a server's description of it.
type learnedCommand struct {
	usual, paused *command // paused: while writes are paused
	// rule is equal for two descriptions of a command if the proxy may treat a call by either.
	rule string
}

// newServerTable makes a table of commands that are sorted by name. It has learned nothing yet: see knowledge.learn.
func newServerTable(commands []resp.CommandInfo) *serverTable {
	t := &serverTable{commands: commands, byName: map[string]*resp.CommandInfo{}}
	var all []byte
	for i := range commands {
		t.byName[commands[i].Name] = &commands[i]
		all = commands[i].AppendInfo(all, 2)
	}
	t.digest = sha256.Sum256(all)
	return t
}

// longestCommand is the length of the longest name that is looked for.
const longestCommand = 128

// lookup finds a command by its name, in any case; nil if the server has none.
func (t *serverTable) lookup(name []byte) *resp.CommandInfo {
	if len(name) > longestCommand {
		return nil
	}
	var lower [longestCommand]byte
	for i, c := range name {
		if c >= 'A' && c <= 'Z' {
			c += 'a' - 'A'
		}
		lower[i] = c
	}
	return t.byName[string(lower[:len(name)])]
}

// called returns what args call, given the command that args[0] names: that, or its subcommand. It returns nil if there
// is no such command or subcommand.
func called(named *resp.CommandInfo, args [][]byte) *resp.CommandInfo {
	if named != nil && named.Subcommands != nil && len(args) > 1 {
		return named.Sub(args[1])
	}
	return named
}

// builtInNamed returns the command or subcommand of the built-in table that has a name, such as "client|id", or nil.
func builtInNamed(name string) *resp.CommandInfo {
	container, sub, isSub := strings.Cut(name, "|")
	info := resp.Lookup([]byte(container))
	if info != nil && isSub {
		return info.Sub([]byte(sub))
	}
	return info
}

// reach says where a learned command may be sent.
type reach uint8

const (
	reachNowhere   reach = iota // it administers a server, changes its connection's state, or does not say what it does
	reachAnyServer              // it is a help text
	reachWhole                  // it is about data, but the proxy cannot tell which keys it uses
	reachByKeys
)

// reachOf decides where a learned command may be sent. Clients share the connections to the servers, so a command is
// sent only if the server describes it as one about data.
func reachOf(info *resp.CommandInfo) reach {
	const (
		neverFlags      = resp.FlagAdmin | resp.FlagPubsub | resp.FlagNoAuth
		neverCategories = resp.CategoryAdmin | resp.CategoryPubsub | resp.CategoryConnection | resp.CategoryTransaction
	)
	container, sub, isSub := strings.Cut(info.Name, "|")
	aboutData := info.Flags&(resp.FlagWrite|resp.FlagReadonly) != 0 ||
		info.Categories&(resp.CategoryWrite|resp.CategoryRead) != 0
	switch {
	case info.Flags&neverFlags != 0, info.Categories&neverCategories != 0:
		return reachNowhere
	case info.Class != resp.ClassOther && info.KeysComplete():
		return reachByKeys
	case info.Class != resp.ClassOther:
		return reachWhole
	case sub == "help" && !info.Flags.Has(resp.FlagBlocking):
		return reachAnyServer
	case !aboutData, isSub && builtInNamed(container) != nil:
		return reachNowhere
	case info.Categories.Has(resp.CategoryDangerous) && !info.Flags.Has(resp.FlagModule):
		// Such as TRIMSLOTS, which is about all databases. A module gives the category to FT.DROPINDEX too.
		return reachNowhere
	}
	return reachWhole
}

// The reasons why a learned command is refused.
const (
	whyNotData = "the cache servers do not describe it as a command about data; connect to one of them"
	whyNoKeys  = "its keys cannot be told from its arguments; SELECT a whole one"
)

// learnedEntry is the entry that commandTable would have for a learned command.
func learnedEntry(info *resp.CommandInfo) command {
	if strings.HasPrefix(info.Name, "cluster|") {
		return command{run: answer(clusterDisabled), inMulti: multiRefused}
	}
	if info.Name == "waitaof" {
		return waitEntry(appendedMark)
	}
	reach := reachOf(info)
	switch reach {
	case reachNowhere:
		return refused(whyNotData)
	case reachAnyServer:
		return command{run: (*worker).anyOne}
	}
	c := command{data: true, expires: setsExpiry(info)}
	if info.Flags.Has(resp.FlagBlocking) {
		// Any argument $ may mean what it does to XREAD.
		c.run, c.whole, c.timeout, c.fromNow = (*worker).block, (*worker).block, unknownTimeout, true
	}
	if info.Name == "msetex" && reach == reachByKeys {
		c.run, c.split = (*worker).msetex, &splitRule{joinAll, countedPairs}
	}
	if reach == reachWhole {
		if c.run == nil {
			c.run = (*worker).together
		}
		c.run, c.inMulti = inWhole(refuseSpread, c.run), multiIfWhole
	}
	return c
}

// refuseSpread refuses a command that needs a whole database.
func refuseSpread(w *worker, cl *client, c *command, _ resp.Command) bool {
	cl.refuse(w, resp.Refusal(fmt.Sprintf("ERR %s is not offered by ringside in a spread database: %s",
		spoken(c.info.Name), whyNoKeys)))
	return true
}

// setsExpiry tells the relatives of EXPIRE, PERSIST, SETEX and GETEX by their names, for the wording of a refusal.
func setsExpiry(info *resp.CommandInfo) bool {
	name := info.Name
	return info.Flags.Has(resp.FlagWrite) &&
		(strings.Contains(name, "expire") || strings.HasSuffix(name, "persist") || strings.HasSuffix(name, "etex"))
}

// newLearnedCommand returns the treatment of a command whose Index is set.
func newLearnedCommand(info *resp.CommandInfo) *learnedCommand {
	c := completed(info, learnedEntry(info))
	rule := fmt.Sprint(reachOf(info), c.timeout != nil)
	for _, s := range info.KeySpecs {
		s.Notes, s.Flags = "", s.Flags&resp.KeyNotKey
		rule += fmt.Sprint(s)
	}
	return &learnedCommand{usual: c, paused: paused(c), rule: rule}
}
