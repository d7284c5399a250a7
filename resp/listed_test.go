package resp

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// What is read from a server's COMMAND in one protocol is written as that server writes it, in both.
func TestParsedCommandsAreWrittenAsTheServerDoes(t *testing.T) {
	replies := ask(t, rig.Redis(t), request("COMMAND"), request("HELLO", "3"), request("COMMAND"))
	for _, read := range [][]byte{replies[0], replies[2]} {
		commands, err := ParseCommands(decodeAll(t, read))
		if err != nil || len(commands) < 200 {
			t.Fatalf("%d commands, %v", len(commands), err)
		}
		for _, c := range commands {
			entries := c.Subcommands // which a server lists in no order
			if entries == nil {
				entries = []CommandInfo{c}
			}
			for _, e := range entries {
				two, three := e.AppendInfo(nil, 2), e.AppendInfo(nil, 3)
				if !bytes.Contains(replies[0], two) || !bytes.Contains(replies[2], three) {
					t.Errorf("the server does not list %q", three)
				}
			}
		}
	}
}

func list(elems ...Value) Value { return Value{Kind: KindArray, Elems: elems} }
func number(n int) Value        { return Value{Kind: KindInt, Int: int64(n)} }
func text(s string) Value       { return Value{Kind: KindBulk, Text: s} }

func texts(words string) Value {
	v := list()
	for word := range strings.FieldsSeq(words) {
		v.Elems = append(v.Elems, text(word))
	}
	return v
}

// entryOf is an entry of COMMAND for "X.y".
func entryOf(arity int, flags string, first, last, step int, specs ...Value) Value {
	return list(text("X.y"), number(arity), texts(flags), number(first), number(last), number(step),
		list(), list(), list(specs...), list())
}

func specValue(flags string, begin, find Value) Value {
	return list(text("flags"), texts(flags), text("begin_search"), begin, text("find_keys"), find)
}

func rule(kind string, fields ...Value) Value {
	return list(text("type"), text(kind), text("spec"), list(fields...))
}

func atIndex(i int) Value { return rule("index", text("index"), number(i)) }

func afterWord(word string, from int) Value {
	return rule("keyword", text("keyword"), text(word), text("startfrom"), number(from))
}

func inRange(last, step, limit int) Value {
	return rule("range", text("lastkey"), number(last), text("keystep"), number(step), text("limit"), number(limit))
}

func counted(at, first, step int) Value {
	return rule("keynum", text("keynumidx"), number(at), text("firstkey"), number(first), text("keystep"), number(step))
}

func parseOne(t *testing.T, entry Value) *CommandInfo {
	t.Helper()
	commands, err := ParseCommands(list(entry))
	if err != nil {
		t.Fatal(err)
	}
	return &commands[0]
}

func TestKeysOfParsedCommands(t *testing.T) {
	one := specValue("RW", atIndex(1), inRange(0, 1, 0))
	pairs := entryOf(-4, "movablekeys", 0, 0, 0, specValue("OW", atIndex(1), counted(0, 1, 2)))
	stores := entryOf(-2, "movablekeys", 1, 1, 1, one, specValue("OW", afterWord("into", 2), inRange(0, 1, 0)))
	for _, test := range []struct {
		name       string
		entry      Value
		class      Class
		incomplete bool
		call, keys string
	}{
		{"one key", entryOf(-2, "", 1, 1, 1, one), ClassSingle, false, "x k v", "[1]"},
		{"the arity allows no key", entryOf(-1, "", 1, 1, 1, one), ClassMulti, false, "x", "[]"},
		{"no specs", entryOf(-3, "", 1, -1, 2), ClassMulti, false, "x a 1 b 2", "[1 3]"},
		{"no specs, from the second argument", entryOf(-1, "", 2, 3, 1), ClassMulti, false, "x o a b c", "[2 3]"},
		{"the second key is left out", entryOf(-1, "", 1, 2, 1), ClassMulti, false, "x a", "[1]"},
		{"Redis 5", list(entryOf(2, "", 1, 1, 1).Elems[:6]...), ClassSingle, false, "x k", "[1]"},
		{"no keys", entryOf(-1, "readonly", 0, 0, 0), ClassOther, false, "x a", "[]"},
		{"a channel", entryOf(2, "", 1, 1, 1, specValue("not_key", atIndex(1), inRange(0, 1, 0))),
			ClassOther, false, "x c", "[]"},
		{"counted pairs", pairs, ClassMulti, false, "x 2 a 1 b 2 NX", "[2 4]"},
		{"fewer pairs than counted", pairs, ClassMulti, false, "x 3 a 1 b 2", "bad"},
		{"a keyword", stores, ClassMulti, false, "x a INTO b", "[1 3]"},
		{"no keyword", stores, ClassMulti, false, "x a b", "[1]"},
		{"a keyword at the end", stores, ClassMulti, false, "x a into", "[1]"},
		{"a keyword from behind",
			entryOf(-2, "movablekeys", 0, 0, 0, specValue("RW", afterWord("K", -2), inRange(-1, 1, 0))),
			ClassMulti, false, "x k a k b", "[4]"},
		{"said to be incomplete", entryOf(2, "", 1, 1, 1, specValue("incomplete", atIndex(1), inRange(0, 1, 0))),
			ClassMulti, true, "x k", "[1]"},
		{"found by a callback", entryOf(-2, "movablekeys", 1, 1, 1, one), ClassMulti, true, "x a b", "[1]"},
		{"found by a callback alone", entryOf(-2, "movablekeys", 0, 0, 0), ClassMulti, true, "x a", "[]"},
		{"unknown rule", entryOf(2, "", 0, 0, 0, specValue("RW", atIndex(1), rule("unknown"))),
			ClassMulti, true, "x k", "[]"},
		{"step 0", entryOf(2, "", 1, 1, 0), ClassMulti, true, "x k", "[]"},
	} {
		c := parseOne(t, test.entry)
		keys, err := c.Keys(bytesOf(strings.Fields(test.call)), nil)
		got := fmt.Sprint(keys)
		if err != nil {
			got = "bad"
		}
		if got != test.keys || c.Class != test.class || c.KeysComplete() == test.incomplete {
			t.Errorf("%s: keys %s, class %d, complete %v", test.name, got, c.Class, c.KeysComplete())
		}
		if c.Name != "x.y" || c.ListedName() != "X.y" {
			t.Errorf("%s: named %q, listed as %q", test.name, c.Name, c.ListedName())
		}
	}
}

// A module may describe its keys in any way: no description leads out of the arguments.
func TestKeysOfAnySpecAreAmongTheArguments(t *testing.T) {
	random := rand.New(rand.NewPCG(7, 8))
	n := func() int { return []int{-1 << 62, -9, -2, -1, 0, 0, 1, 1, 1, 2, 3, 9, 1 << 62}[random.IntN(13)] }
	for range 20000 {
		begin := []Value{atIndex(n()), afterWord("k", n())}[random.IntN(2)]
		find := []Value{inRange(n(), n(), n()), counted(n(), n(), n())}[random.IntN(2)]
		c := parseOne(t, entryOf(n(), "", n(), n(), n(), []Value{specValue("RW", begin, find)}[:random.IntN(2)]...))
		args := [][]byte{[]byte("x")}
		for range random.IntN(7) {
			args = append(args, []byte([]string{"k", "0", "1", "2", "-1"}[random.IntN(5)]))
		}
		keys, flags, _ := c.KeysWithFlags(args)
		if c.Class == ClassSingle && c.ArityOK(len(args)) {
			keys, flags = append(keys, c.First), append(flags, 0)
		}
		for _, k := range keys {
			if k < 1 || k >= len(args) || len(flags) != len(keys) {
				t.Fatalf("%+v finds %v with %v in %q", c, keys, flags, args)
			}
		}
	}
}

func TestParseCommandsRefusesOtherReplies(t *testing.T) {
	misnamed := entryOf(-2, "", 0, 0, 0)
	misnamed.Elems[9] = list(entryOf(2, "", 0, 0, 0))
	for _, reply := range []Value{{Kind: KindError, Text: "NOPERM"}, text("OK"), list(text("get")), list(misnamed)} {
		if commands, err := ParseCommands(reply); err == nil {
			t.Errorf("%+v gives %+v", reply, commands)
		}
	}
}
