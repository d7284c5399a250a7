package resultcache

import (
	"bytes"
	"encoding/hex"
	"reflect"
	"testing"
	"time"
)

var (
	testStamps = []byte("0123456789abcdef")
	testResult = Result{Messages: []byte("C"), Rows: 2, Took: 3 * time.Microsecond, Expires: time.UnixMilli(4)}
)

func TestTheFormatOfAnEntry(t *testing.T) {
	const want = "5201" + "0000000000000004" + "00000003" + "00000002" + "30313233343536373839616263646566" + "43"
	entry := testResult.Append(nil, testStamps)
	if got := hex.EncodeToString(entry); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if got, ok := Decode(entry, testStamps); !ok || !reflect.DeepEqual(got, testResult) {
		t.Errorf("decoded as %+v, %v", got, ok)
	}
	if _, ok := Decode(entry, []byte("0123456789abcdeX")); ok {
		t.Error("an entry counts with other stamps")
	}
}

func FuzzDecode(f *testing.F) {
	entry := testResult.Append(nil, testStamps)
	for i := range entry {
		f.Add(entry[:i+1])
	}
	f.Fuzz(func(t *testing.T, entry []byte) {
		if r, ok := Decode(entry, testStamps); ok && !bytes.HasSuffix(entry, append(bytes.Clone(testStamps), r.Messages...)) {
			t.Errorf("%q is decoded as %+v", entry, r)
		}
	})
}
