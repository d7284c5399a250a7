package compat

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// Guards that a script which calls the release can call the present build.
func TestCommandsAndFlagsAreStillThere(t *testing.T) {
	forEachRelease(t, rig.Size(newest, older), func(t *testing.T, release, present *build) {
		before, after := set{}, set{}
		for command, help := range commandsOf(t, release, "") {
			args := append(strings.Fields(command), "--help")
			required := readHelp(before, command, help)
			for _, flag := range readHelp(after, command, present.run(t, nil, args...).Stdout) {
				if !slices.Contains(required, flag) {
					t.Errorf("%s requires%s, which the release does not", command, flag)
				}
			}
			addHiddenFlags(t, present, command, help, after)
		}
		wantKept(t, before, after, release.samples.flag)
	})
}

// addHiddenFlags adds the switches of a release's help that the present build accepts without showing them. An unknown
// flag fails the command before --help is heeded.
func addHiddenFlags(t *testing.T, present *build, command, releaseHelp string, offered set) {
	accepts := func(flag string) bool {
		return present.run(t, nil, append(strings.Fields(command), flag, "--help")...).Code == 0
	}
	for _, found := range flagLine.FindAllStringSubmatch(releaseHelp, -1) {
		flag := found[2]
		item := command + ": flag " + flag + " without a value"
		if found[3] != "" || offered[item] {
			continue
		}
		if accepts("--no-such-flag") {
			t.Fatalf("%s accepts any flag, so its hidden ones cannot be found", command)
		}
		if accepts(flag) {
			offered[item] = true
		}
	}
}

var (
	commandLine = regexp.MustCompile(`(?m)^  ([a-z][a-z-]*(?: [a-z-]+)*)(?: \([a-z,-]+\))?  `)
	aliases     = regexp.MustCompile(`^\(([a-z,-]+)\)`)
	flagLine    = regexp.MustCompile(`(?m)^  (?:(-\w), |    )(--[a-z0-9-]+)(=?)`)
	argument    = regexp.MustCompile(` <[a-z-]+>`)
	mandatory   = regexp.MustCompile(` --[a-z0-9-]+`)
)

// commandsOf returns the help of each command that can be run, such as "cache add", at or below a command. No release
// has hidden ones.
func commandsOf(t *testing.T, b *build, command string) map[string]string {
	help := b.run(t, nil, append(strings.Fields(command), "--help")...).Succeeds().Stdout
	if usage, _, _ := strings.Cut(help, "\n"); !strings.Contains(usage, "<command>") {
		return map[string]string{command: help}
	}
	commands := map[string]string{}
	_, list, _ := strings.Cut(help, "\nFlags:\n")
	for _, found := range commandLine.FindAllStringSubmatch(list, -1) {
		maps.Copy(commands, commandsOf(t, b, found[1]))
	}
	if len(commands) == 0 {
		t.Fatalf("no command was found in this help:\n%s", help)
	}
	return commands
}

// readHelp adds what the help of a command offers, and returns its mandatory flags. Each number of arguments that it
// takes is one item. A further mandatory argument or flag breaks a script too.
func readHelp(offered set, command, help string) (mandatoryFlags []string) {
	usage, _, _ := strings.Cut(help, "\n")
	usage, ok := strings.CutPrefix(usage+" ", "Usage: ringside "+command+" ")
	if !ok || strings.HasPrefix(usage, "<command>") {
		return nil
	}
	if found := aliases.FindStringSubmatch(usage); found != nil {
		for alias := range strings.SplitSeq(found[1], ",") {
			offered[command+": alias "+alias] = true
		}
	}
	required, _, _ := strings.Cut(" "+usage, "[")
	least := len(argument.FindAllString(required, -1))
	for n := least; n <= least+strings.Count(usage, "[<"); n++ {
		offered[fmt.Sprintf("%s: takes %d arguments", command, n)] = true
	}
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
