package main

import (
	"cmp"
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
)

// hint is the cure of a likely mistake on the command line, mostly what another command takes.
type hint struct {
	applies func(command *kong.Node) bool
	mistake *regexp.Regexp // matches the parser's message without its guess
	cure    string
}

const configFlag = `unknown flag (-c|-f|--config|--file)`

// hints are tried in order.
var hints = []hint{
	{isCommand("loadtest"), wholeMessage(configFlag), "name the sidecars with --addr, --admin and --token"},
	{asksASidecar, wholeMessage(configFlag + `|unexpected argument .*\.ya?ml`), "name the configuration file with -c FILE"},
	{isCommand("check-config"), wholeMessage(configFlag),
		"name the file without a flag: ringside check-config FILE"},
	{isCommand("init"), wholeMessage(configFlag + `|unknown flag (-o|--output)|unexpected argument .*\.ya?ml`),
		"init prints a configuration; to save it, add > ringside.yaml"},
	{isCommand("serve", "doctor", "uninstall"), wholeMessage(configFlag + `|unexpected argument [^:=]*`),
		"name the configuration file with -c FILE"},
	{isCommand("serve", "doctor", "uninstall", "check-config"),
		wholeMessage(`unknown flag --(redis|postgres|keyspace|from-twemproxy)`),
		"that is a flag of ringside init, which prints the configuration file that this command needs"},
	{isCommand("ringside"), wholeMessage(configFlag + `|unexpected argument .*\.ya?ml`),
		"the command comes first, as in ringside serve -c FILE"},
}

func wholeMessage(pattern string) *regexp.Regexp { return regexp.MustCompile(`^(?:` + pattern + `)$`) }

func isCommand(names ...string) func(*kong.Node) bool {
	return func(command *kong.Node) bool { return slices.Contains(names, command.Name) }
}

func asksASidecar(command *kong.Node) bool {
	has := func(name string) bool {
		return slices.ContainsFunc(command.Flags, func(f *kong.Flag) bool { return f.Name == name })
	}
	return has("admin") && has("token")
}

// unknownLetter matches the message for an unknown short flag. The parser's guess is of no use there: every letter is
// as near as any other.
var unknownLetter = wholeMessage(`unknown flag -[^-]`)

// reworded is an error with another message.
type reworded struct {
	cause   error
	message string
}

func (r reworded) Error() string { return r.message }

func (r reworded) Unwrap() error { return r.cause }

// withHint replaces the parser's guess at what was meant by the cure, if the mistake is one of the hints.
func withHint(err error) error {
	parse, ok := errors.AsType[*kong.ParseError](err)
	if !ok || parse.Context == nil {
		return err
	}
	command := cmp.Or(parse.Context.Selected(), parse.Context.Model.Node)
	mistake, _, _ := strings.Cut(err.Error(), ", did you mean ")
	for _, h := range hints {
		if h.applies(command) && h.mistake.MatchString(mistake) {
			return reworded{err, mistake + ": " + h.cure}
		}
	}
	if unknownLetter.MatchString(mistake) {
		return reworded{err, mistake}
	}
	return err
}
