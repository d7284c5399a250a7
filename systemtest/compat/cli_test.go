package compat

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Guards that a script which calls the release can call the present build.
func TestCommandsAndFlagsAreStillThere(t *testing.T) {
	t.Parallel()
	release, present := builds(t)
	before, after := set{}, set{}
	for _, command := range commandsOf(t, release) {
		args := append(strings.Fields(command), "--help")
		required := readHelp(before, command, release.mustRun(t, nil, args...))
		for _, flag := range readHelp(after, command, present.run(t, nil, args...).stdout) {
			if !slices.Contains(required, flag) {
				t.Errorf("%s requires%s, which the release does not", command, flag)
			}
		}
	}
	wantKept(t, before, after, "cache add: flag --wait-limit with a value")
}

var (
	commandLine = regexp.MustCompile(`(?m)^  ([a-z-]+(?: [a-z-]+)*)  `)
	flagLine    = regexp.MustCompile(`(?m)^  (?:(-\w), |    )(--[a-z0-9-]+)(=?)`)
	argument    = regexp.MustCompile(` <[a-z-]+>`)
	mandatory   = regexp.MustCompile(` --[a-z0-9-]+`)
)

// commandsOf lists the commands that can be run, such as "cache add". The release has no hidden ones.
func commandsOf(t *testing.T, b *build) (commands []string) {
	_, list, _ := strings.Cut(b.mustRun(t, nil, "--help"), "\nCommands:\n")
	for _, found := range commandLine.FindAllStringSubmatch(list, -1) {
		commands = append(commands, found[1])
	}
	return commands
}

// readHelp adds what the help of a command offers, and returns its mandatory flags. The number of its mandatory
// arguments is one item. A further mandatory argument or flag breaks a script too.
func readHelp(offered set, command, help string) (mandatoryFlags []string) {
	usage, _, _ := strings.Cut(help, "\n")
	usage, ok := strings.CutPrefix(usage+" ", "Usage: ringside "+command+" ")
	if !ok || strings.HasPrefix(usage, "<command>") {
		return nil
	}
	required, _, _ := strings.Cut(" "+usage, "[")
	offered[fmt.Sprintf("%s: requires %d arguments", command, len(argument.FindAllString(required, -1)))] = true
	_, flags, _ := strings.Cut(help, "\nFlags:\n")
	for _, found := range flagLine.FindAllStringSubmatch(flags, -1) {
		short, long, value := found[1], found[2], " without a value"
		if found[3] != "" {
			value = " with a value"
		}
		offered[command+": flag "+long+value] = true
		if short != "" {
			offered[command+": flag "+short+" for "+long] = true
		}
	}
	return mandatory.FindAllString(required, -1)
}
