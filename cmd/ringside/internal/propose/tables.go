package propose

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"ringside/internal/display"
	"ringside/shard/cdc"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
)

// This file decides which tables get a keyspace. It is pure.

const (
	// The ttl of the keyspaces where changes are followed, and where the ttl alone ends an outdated copy.
	longTTL, shortTTL = "10m", "10s"
	// otherPrefix is put before a pattern that existing keys begin like.
	otherPrefix = "row:"
	// unchosenPrefix stands in a pattern if existing keys begin with otherPrefix too.
	unchosenPrefix = "CHOOSE-A-PREFIX:"
	// maxName leaves room in a keyspace's name for a number that tells equal ones apart.
	maxName = 58
)

// table is a table of the user's, and the keyspace that is proposed for it.
type table struct {
	table    string // as a keyspace names it
	shardBy  string // the column by which an existing cluster has sharded it; empty: it is whole
	readOnly bool   // the role may not insert, update or delete
	asked    string // as --keyspace names it; empty: its keyspace is commented out

	name   string // of the keyspace
	prefix string // of its pattern
	fields []keyspace.Field

	unfit     string // why no keyspace can be on it
	limited   string // why the sidecar would not serve its keyspace in full
	collision string // why its prefix is not its name: existing keys begin so
}

// enabled reports whether the file has the table's keyspace, rather than a comment.
func (t table) enabled() bool { return t.asked != "" }

// checkAsked returns an error for the first table that --keyspace names in vain.
func checkAsked(tables []table) error {
	for _, t := range tables {
		switch {
		case !t.enabled():
		case t.unfit != "":
			return refuseKeyspace(t.asked, t.unfit, "change that, or leave the flag out")
		case t.limited != "":
			return refuseKeyspace(t.asked, t.limited, "change that, or leave the flag out and write its keyspace by hand")
		case t.prefix == unchosenPrefix:
			return refuseKeyspace(t.asked, t.collision, "leave the flag out, and write its keyspace by hand with a free prefix")
		}
	}
	return nil
}

func refuseKeyspace(table, reason, fix string) error {
	return errors.New(printable(fmt.Sprintf("--keyspace %s: %s; %s", table, reason, fix)))
}

// nameTables gives each table a keyspace name of its own, and a prefix that no other one begins with.
func nameTables(tables []table) {
	taken := map[string]bool{}
	for i := range tables {
		t := &tables[i]
		base := strings.TrimLeft(strings.ToLower(t.table), "_")
		if base = base[:min(len(base), maxName)]; base == "" || base[0] == '.' {
			base = "table" + base[:min(len(base), maxName-len("table"))]
		}
		t.name = base
		for n := 2; taken[t.name]; n++ {
			t.name = base + "-" + strconv.Itoa(n)
		}
		taken[t.name] = true
		if t.prefix = t.name + ":"; t.prefix == keyspace.Reserved || t.prefix == otherPrefix {
			t.prefix = otherPrefix + t.prefix
		}
	}
}

func (t table) pattern() string {
	fields := make([]string, len(t.fields))
	for i, f := range t.fields {
		if fields[i] = "{" + f.Name + ":" + f.Type.String() + "}"; f.Type == keyspace.Text {
			fields[i] = "{" + f.Name + "}"
		}
	}
	return t.prefix + strings.Join(fields, ":")
}

// compile returns the table's keyspace, or nil if the name of the table or of a field cannot stand in one.
func (t table) compile() *keyspace.Keyspace {
	ks, err := keyspace.Compile(keyspace.Spec{
		Name: t.name, Pattern: t.pattern(), Table: t.table, TTL: time.Minute, Home: true,
	})
	if err != nil || !slices.Equal(ks.Fields, t.fields) { // a column "a:int" reads as another field
		return nil
	}
	return ks
}

// chooseKey takes the first of the keys that a pattern can name, or sets t.unfit.
func (t *table) chooseKey(keys [][]keyspace.Field) {
	for _, t.fields = range keys {
		if t.compile() != nil {
			return
		}
	}
	t.unfit = "the names of a table, its schema and its key columns may have only letters, digits and _, and no digit first"
}

// compileAll returns the keyspaces of the tables that fit.
func compileAll(tables []table) []*keyspace.Keyspace {
	var keyspaces []*keyspace.Keyspace
	for _, t := range tables {
		if t.unfit == "" {
			keyspaces = append(keyspaces, t.compile())
		}
	}
	return keyspaces
}

// applyVerdicts notes what a sidecar would report as a problem of each keyspace. reviews belong to the keyspaces, which
// are those of compileAll. It returns why changes cannot be followed, with the cure, or "" if they can.
func applyVerdicts(
	tables []table, keyspaces []*keyspace.Keyspace, reviews []origin.TableReview, outlook cdc.Outlook,
) (unfollowed string) {
	switch {
	case outlook.Hindrance != "":
		unfollowed = outlook.Hindrance + "; " + outlook.Advice
	case len(keyspaces) > 0 && len(outlook.Left) == len(keyspaces): // as for a role that owns no table
		unfollowed = "table " + keyspaces[0].Table + ", like all others: " + outlook.Left[keyspaces[0].Name]
	}
	for i, ks := range keyspaces {
		t := &tables[slices.IndexFunc(tables, func(t table) bool { return t.name == ks.Name })]
		switch review, left := reviews[i], outlook.Left[ks.Name]; {
		case review.Refusal != nil:
			t.unfit = review.Refusal.Reason
		case len(review.Limits) > 0:
			t.limited = review.Limits[0].Reason
		case left != "" && unfollowed == "":
			t.limited = "its changes cannot be followed, so cached rows may be as old as their ttl: " + left
		}
	}
	return unfollowed
}

// prefixesOf returns the prefixes that avoidKeys chooses from.
func prefixesOf(tables []table) []string {
	var prefixes []string
	for _, t := range tables {
		if t.unfit == "" {
			prefixes = append(prefixes, t.prefix, otherPrefix+t.name+":")
		}
	}
	return prefixes
}

// avoidKeys gives another prefix to each keyspace whose own one existing keys have. It goes by the prefix rather than
// by the pattern: an application with "user:42:cart" today may write "user:42" tomorrow.
func avoidKeys(tables []table, use prefixUse) {
	for i := range tables {
		t := &tables[i]
		used, other := t.prefix, otherPrefix+t.name+":"
		if use.partial && use.keys[used] == 0 {
			used, t.prefix = other, other
		}
		if t.unfit != "" || use.keys[used] == 0 {
			continue
		}
		t.collision = fmt.Sprintf("Redis has %s beginning with %q. A pattern of that prefix would hide such keys, and the "+
			"application's DEL would delete the row", display.Count(use.keys[used], "key"), used)
		if t.prefix = other; use.keys[other] > 0 {
			t.prefix = unchosenPrefix
		}
	}
}
