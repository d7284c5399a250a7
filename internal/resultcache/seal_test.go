package resultcache

import (
	"bytes"
	"reflect"
	"testing"
)

var testName = []byte("rs:1.0:name")

func sealedLookup(t testing.TB, secret, cluster string) *Lookup {
	seal, err := NewSeal(bytes.Repeat([]byte(secret), leastSecret), cluster)
	if err != nil {
		t.Fatal(err)
	}
	return &Lookup{Seal: seal, Stamps: testStamps}
}

func TestASealedEntryOpensOnlyAsItWasStored(t *testing.T) {
	var codec Codec
	q := sealedLookup(t, "a", "one")
	entry := codec.Append(nil, q, testName, testResult)
	if got, ok := codec.Decode(q, testName, entry); !ok || !reflect.DeepEqual(got, testResult) {
		t.Fatalf("decoded as %+v, %v", got, ok)
	}
	if allocs := testing.AllocsPerRun(10, func() { codec.Decode(q, testName, entry) }); allocs > 0 {
		t.Errorf("a hit allocates %v times", allocs)
	}
	later := &Lookup{Seal: q.Seal, Stamps: bytes.ToUpper(testStamps)}
	for what, c := range map[string]struct {
		by          *Lookup
		name, entry []byte
	}{
		"another secret":     {sealedLookup(t, "b", "one"), testName, entry},
		"another cluster":    {sealedLookup(t, "a", "two"), testName, entry},
		"another generation": {q, []byte("rs:2.0:name"), entry},
		"replaced stamps":    {later, testName, bytes.Replace(entry, testStamps, later.Stamps, 1)},
		"no seal":            {q, testName, testResult.Append(nil, testStamps)},
	} {
		if _, ok := codec.Decode(c.by, c.name, c.entry); ok {
			t.Errorf("it opens with %s", what)
		}
	}
}

func TestAnEntryTellsWhichTokenHasEnded(t *testing.T) {
	for _, q := range []*Lookup{{}, sealedLookup(t, "a", "one")} {
		q.Tokens, q.Stamps = []*Token{{}, {Table: "a"}, {Table: "b"}}, bytes.Repeat(testStamps, 3)
		entry := new(Codec).Append(nil, q, testName, testResult)
		unchanged := q.FirstEnded(entry)
		q.Stamps[2*StampSize]++
		if unchanged != nil || q.FirstEnded(nil) != nil || q.FirstEnded(entry) != q.Tokens[2] {
			t.Errorf("sealed: %v; got %v and then %v", q.Seal != nil, unchanged, q.FirstEnded(entry))
		}
	}
}

func FuzzDecodeSealed(f *testing.F) {
	q := sealedLookup(f, "a", "one")
	entry := new(Codec).Append(nil, q, testName, testResult)
	for i := range entry {
		changed := bytes.Clone(entry)
		changed[i]++
		f.Add(changed)
		f.Add(entry[:i])
	}
	f.Fuzz(func(t *testing.T, entry []byte) {
		if r, ok := new(Codec).Decode(q, testName, entry); ok && !reflect.DeepEqual(r, testResult) {
			t.Errorf("%q is decoded as %+v", entry, r)
		}
	})
}
