package keyspace

import (
	"errors"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"ringside/ring"
)

func matchOne(t *testing.T, k *Keyspace, text string) (key Key, matched bool, err error) {
	t.Helper()
	set, err := NewSet([]*Keyspace{k})
	if err != nil {
		t.Fatal(err)
	}
	matched, err = set.Match(ring.NewHasher(), []byte(text), &key)
	return key, matched, err
}

func TestARowsKeyInAnotherKeyspace(t *testing.T) {
	key, _, _ := matchOne(t, pattern(t, "order", "order:{tenant}:{id:int}", "tenant"), "order:a/b:7")
	for _, c := range []struct{ pattern, shardBy, want string }{
		{"sum:{id:int}:{tenant}", "tenant", "sum:7:a/b"},
		{"sum/{tenant}/{id:int}", "tenant", ""}, // no key names that row
		{"sum:{id:int}:{tenant}", "id", ""},
		{"sum:{tenant}:{number:int}", "tenant", ""},
		{"sum:{tenant}", "tenant", ""},
	} {
		other := pattern(t, "sum", c.pattern, c.shardBy)
		got, ok := key.In(other)
		if ok != (c.want != "") {
			t.Errorf("%s by %s: got %q, want %q", c.pattern, c.shardBy, got.Text, c.want)
		} else if want, _, _ := matchOne(t, other, c.want); ok && !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, want %+v", c.pattern, got, want)
		}
	}
}

// Every short key is compared with a regular expression in which texts may contain anything.
func TestNoKeyThatSpellsARowIsPlain(t *testing.T) {
	for text, loose := range map[string]string{
		"x:{a}:{n:int}":          `^x:.+:1+$`,
		"x:{a}:a":                `^x:.+:a$`,
		"x:{a}::{n:int}":         `^x:.+::1+$`,
		"x:{a}:{n:int}:{b}":      `^x:.+:1+:.+$`,
		"x:{n:int}:{a}:{m:int}":  `^x:1+:.+:1+$`,
		"x:{a}:{b}:{n:int}":      `^x:.+:.+:1+$`,
		"x:{a}:{n:int}:{m:int}:": `^x:.+:1+:1+:$`,
	} {
		k, spells := composed(t, text), regexp.MustCompile(loose)
		for keys := []string{"x:"}; len(keys[0]) <= 10; keys = append(keys[1:], keys[0]+":", keys[0]+"a", keys[0]+"1") {
			_, matched, err := matchOne(t, k, keys[0])
			bad, _ := errors.AsType[*BadKeyError](err)
			forSeparator := bad != nil && strings.Contains(bad.Reason, "separator")
			want := spells.MatchString(keys[0])
			if want && !matched && bad == nil || !want && (matched || forSeparator) {
				t.Fatalf("%s: %q: matched %v, error %v", text, keys[0], matched, err)
			}
		}
	}
}

func TestAPlainKeyBesideATextFieldCostsLittle(t *testing.T) {
	set, err := NewSet([]*Keyspace{composed(t, "x:{a}:{b}:{c}:{d}:{e}:{f}:{n:int}")})
	if err != nil {
		t.Fatal(err)
	}
	// A search through all ways to cut this key would not end.
	key, h := []byte("x"+strings.Repeat(":", MaxKeyLen-2)+"z"), ring.NewHasher()
	var into Key
	if n := testing.AllocsPerRun(10, func() {
		if matched, err := set.Match(h, key, &into); matched || err != nil {
			t.Errorf("matched %v, error %v", matched, err)
		}
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
