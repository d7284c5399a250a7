package keycopy

import (
	"encoding/json"
	"errors"
	"testing"
)

// The fuzzer mutates JSON, which has the shapes of a reply once its numbers are integers.
func FuzzStreamReplies(f *testing.F) {
	f.Add(`["length",1,"entries-added",1,"last-generated-id","1-0","max-deleted-entry-id","0-0","groups",[["name","g",
		"last-delivered-id","1-0","entries-read",null,"pel-count",1,
		"consumers",[["name","c","pending",[["1-0",5,1]]]]]]]`)
	f.Add(`[["1-0",["f","v"]]]`)
	f.Add(`[["1-0","c",5,1]]`)
	f.Add(`[[],null,"x"]`)
	f.Fuzz(func(t *testing.T, text string) {
		var reply any
		if json.Unmarshal([]byte(text), &reply) != nil {
			return
		}
		reply = withIntegers(reply)
		_, streamErr := decodeStream(reply)
		_, entriesErr := decodeEntries(reply)
		_, pendingErr := decodePending(reply)
		for _, err := range []error{streamErr, entriesErr, pendingErr} {
			if err != nil && !errors.Is(err, errShape) {
				t.Error(err)
			}
		}
		if streamErr == nil && entriesErr == nil {
			t.Error("one reply passed for both XINFO and XRANGE")
		}
	})
}

func withIntegers(v any) any {
	switch v := v.(type) {
	case float64:
		return int64(v)
	case []any:
		for i := range v {
			v[i] = withIntegers(v[i])
		}
	}
	return v
}
