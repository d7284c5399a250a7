package cache

import "testing"

func TestUsageOf(t *testing.T) {
	got := usageOf("# Memory\r\nused_memory:900\r\nmaxmemory:1000\r\nmaxmemory_policy:volatile-lru\r\n" +
		"mem_not_counted_for_evict:100\r\nevicted_keys:7\r\n# Keyspace\r\ndb0:keys=3,expires=0,avg_ttl=0\r\n" +
		"db12:keys=4,expires=2,avg_ttl=9,subexpiry=0\r\n")
	want := Usage{Used: 800, Max: 1000, Policy: "volatile-lru", Keys: 7, Expiring: 2, Evicted: 7}
	want.KeysIn[0] = 3
	want.KeysIn[12] = 4
	if got != want || !got.CanEvict() || got.EvictsAny() {
		t.Errorf("%+v, want %+v, which evicts only keys with a TTL", got, want)
	}
	if got.Expiring = 0; got.CanEvict() {
		t.Error("it can evict although no key has a TTL")
	}
}
