package proxy

import (
	"slices"
	"strings"
	"testing"

	"ringside/resp"
)

// An entry under a misspelt name would never be used, and its command would get the usual treatment.
func TestEveryEntryNamesAKnownCommand(t *testing.T) {
	known := map[string]bool{}
	for i, c := range newCommands().list {
		if c == nil {
			t.Fatalf("the command of index %d has no treatment", i)
		}
		known[c.info.Name] = true
	}
	for name := range commandTable() {
		if !known[name] {
			t.Errorf("package resp does not know %q", name)
		}
	}
}

// Some commands cannot do with the usual treatment: a blocking one would stall a connection that clients share, one
// that is to be split would be refused, and a subcommand with a key would be treated as its container, which has none.
func TestCommandsThatNeedAnEntryHaveOne(t *testing.T) {
	entries := commandTable()
	for _, c := range newCommands().list {
		name := c.info.Name
		entry := entries[name]
		blocks := c.info.Flags.Has(resp.FlagBlocking) || name == "wait" // which Redis 7.0 does not flag
		if blocks != (entry.timeout != nil) {
			t.Errorf("%s: blocking is %v, but having a timeout is %v", name, blocks, !blocks)
		}
		container, _, isSub := strings.Cut(name, "|")
		overridden := isSub && c.info.Class != resp.ClassOther && entries[container].run != nil
		if entry.run == nil && (blocks || overridden || c.info.Class == resp.ClassSplit) {
			t.Errorf("%s needs a handler of its own", name)
		}
	}
}

// The refusal of a command on a row lists the commands that the table allows there.
func TestRefusalOnARowListsWhatRowsTake(t *testing.T) {
	want := []string{"MGET", "DEL", "UNLINK"} // their handlers sort rows from plain keys themselves
	for name, entry := range commandTable() {
		if entry.row != nil {
			want = append(want, spoken(name))
		}
	}
	got := strings.Fields(strings.NewReplacer("rows take", "", ",", "", " and", "").Replace(whatRowsTake))
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("the refusal lists %v, the table has %v", got, want)
	}
}
