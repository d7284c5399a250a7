package console

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// refusal is an ErrorResponse.
type refusal struct{ code, message, hint string }

func (r *refusal) Error() string { return r.message }

// command is what the console does for one statement: it shows a view, or else sends a notice.
type command struct {
	view           *view
	notice, detail string
	tag            string
}

// token matches a comment, a quoted text, a word or any other character.
var token = regexp.MustCompile(`(?s)--[^\n]*|/\*.*?\*/|'[^']*'|"[^"]*"|\w+|\S`)

// split returns the words of each statement that has any, in upper case and without comments.
func split(text string) [][]string {
	var commands [][]string
	var words []string
	for _, t := range append(token.FindAllString(text, -1), ";") {
		switch {
		case strings.HasPrefix(t, "--"), strings.HasPrefix(t, "/*"):
		case t != ";":
			words = append(words, strings.ToUpper(t))
		case len(words) > 0:
			commands, words = append(commands, words), nil
		}
	}
	return commands
}

// cures says what takes the place of PgBouncer's commands that change something.
var cures = map[string]string{
	"RELOAD":     "Send the sidecar SIGHUP to reload its configuration.",
	"SHUTDOWN":   "Send the sidecar SIGTERM: it lets open transactions end.",
	"KILL":       "End a session with pg_terminate_backend on its shard; SHOW SERVERS has its remote_pid.",
	"RECONNECT":  "End the sessions with pg_terminate_backend on their shard; SHOW SERVERS has their remote_pid.",
	"PAUSE":      noPause,
	"RESUME":     noPause,
	"SUSPEND":    noPause,
	"DISABLE":    noPause,
	"ENABLE":     noPause,
	"WAIT_CLOSE": noPause,
}

const noPause = "To take a shard out of service, move its rows to other shards with `ringside move start`."

// parse decides what a statement does. Its error is a *refusal.
func parse(words []string) (command, error) {
	verb, object := words[0], strings.Join(words[1:], " ")
	switch {
	case verb == "SHOW" && views[object] != nil:
		return command{view: views[object], tag: "SHOW"}, nil
	case verb == "SHOW" && object == "HELP":
		return command{notice: "Console usage", detail: usage(), tag: "SHOW"}, nil
	case verb == "SHOW":
		return command{}, &refusal{"42704", fmt.Sprintf("the database pgbouncer cannot show %.40q", object), usage()}
	case verb == "SET": // drivers send it when they connect
		return command{notice: "SET has no effect in the database pgbouncer", tag: "SET"}, nil
	case cures[verb] != "":
		return command{}, &refusal{"0A000", "ringside has no " + verb + ": the database pgbouncer only shows", cures[verb]}
	case verb == "BEGIN", verb == "START":
		return command{}, &refusal{"0A000", "the database pgbouncer has no transactions", "Turn on autocommit."}
	}
	return command{}, &refusal{"42601", fmt.Sprintf("the database pgbouncer has no command %.40q", verb), usage()}
}

func usage() string { return "SHOW HELP|" + strings.Join(slices.Sorted(maps.Keys(views)), "|") }
