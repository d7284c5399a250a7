package origin

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// walReaderName is the application_name of package cdc's stream, which never confirms a commit.
const walReaderName = "ringside changes"

var (
	// standbyQuorum matches a value of synchronous_standby_names that says how many of its list it needs.
	standbyQuorum = regexp.MustCompile(`(?is)^\s*(?:first|any)?\s*(\d+)\s*\((.*)\)\s*$`)
	standbyName   = regexp.MustCompile(`"(?:[^"]|"")*"|[^\s,"]+`)
)

// lacksStandbys reports whether too few of the standbys that synchronous_standby_names lists are connected for any
// commit to end. senders are the application names of the server's WAL senders. Pure.
func lacksStandbys(setting string, senders []string) bool {
	needed := 1
	if m := standbyQuorum.FindStringSubmatch(setting); m != nil {
		needed, _ = strconv.Atoi(m[1]) // the server has accepted it
		setting = m[2]
	}
	listed := standbyName.FindAllString(setting, -1)
	for _, sender := range senders {
		matches := func(name string) bool {
			if name[0] == '"' {
				name = strings.ReplaceAll(name[1:len(name)-1], `""`, `"`)
			}
			return name == "*" || strings.EqualFold(name, sender)
		}
		if sender != walReaderName && slices.ContainsFunc(listed, matches) {
			needed--
		}
	}
	return len(listed) > 0 && needed > 0
}
