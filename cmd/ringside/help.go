package main

import (
	"slices"

	"github.com/alecthomas/kong"
)

const description = `A sidecar that speaks Redis in front of Redis caches and PostgreSQL shards on one ring.

Most commands ask one sidecar: --admin HOST:PORT, else RINGSIDE_ADMIN, else ` + defaultAdmin + `. ` +
	`Those that change something need RINGSIDE_TOKEN. Exit codes: 0 done, 1 failed, 2 called wrongly.`

func commandGroups() []kong.Group {
	return []kong.Group{
		{Key: "start", Title: "Try, set up and run:"},
		{Key: "watch", Title: "Look at a cluster:"},
		{Key: "caches", Title: "Change the cache servers:"},
		{Key: "shards", Title: "Change the shards:"},
		{Key: "other", Title: "Other commands:"},
	}
}

// spellOut rewrites the usual ways of asking a program for its help or its version as the parser knows them.
func spellOut(args []string) []string {
	switch {
	case len(args) == 0:
		return []string{"--help"}
	case args[0] == "help":
		return slices.Concat(args[1:], []string{"--help"})
	case args[0] == "--version" || args[0] == "-V" || args[0] == "-v":
		return slices.Concat([]string{"version"}, args[1:])
	}
	return args
}
