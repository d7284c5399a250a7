package redisinfo

import "testing"

func TestEvictsFreely(t *testing.T) {
	tests := []struct {
		policy           string
		kept, disposable bool // the answer in each mode
	}{
		{"allkeys-lru", true, true},
		{"allkeys-lfu", true, true},
		{"allkeys-random", true, true},
		{"volatile-lru", false, true},
		{"volatile-ttl", false, true},
		{"noeviction", false, false},
		{"", false, false},
	}
	for _, test := range tests {
		if got := EvictsFreely(test.policy, false); got != test.kept {
			t.Errorf("%q on a kept server: got %v", test.policy, got)
		}
		if got := EvictsFreely(test.policy, true); got != test.disposable {
			t.Errorf("%q on a disposable server: got %v", test.policy, got)
		}
	}
}
