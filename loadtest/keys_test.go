package loadtest

import "testing"

func TestParseKeys(t *testing.T) {
	k, err := ParseKeys("user:{id}:x", 10)
	if err != nil || k.Name(42) != "user:42:x" {
		t.Errorf("%+v, %v", k, err)
	}
	for _, bad := range []string{"", "user", "user:{}", "user:{id", "user:id}", "{a}{b}", "{a{b}"} {
		if got, err := ParseKeys(bad, 10); err == nil {
			t.Errorf("%q is accepted as %+v", bad, got)
		}
	}
}
