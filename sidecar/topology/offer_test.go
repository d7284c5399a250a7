package topology

import "testing"

func TestADatabaseGoesToAServerThatCanKeepIt(t *testing.T) {
	must := must(t)
	offer := func(redis, valkey, aof string) Offer {
		info := map[string]string{"redis_version": redis, "valkey_version": valkey, "aof_enabled": aof}
		return OfferOf(func(field string) string { return info[field] }, Databases)
	}
	top := withDatabases(t, map[int]string{3: "q"}) // c1 keeps its plain keys, which counts last
	valkey8, valkey9 := offer("7.2.4", "8.1.0", "1"), offer("7.2.4", "9.1.0", "1")
	evicting := valkey9
	evicting.EvictsAll = true
	for name, test := range map[string]struct {
		q, c1, c2       Offer
		drain, firstUse string
	}{
		"AOF":                  {valkey9, offer("8.8.0", "", "0"), offer("8.8.0", "", "1"), "c2", "c2"},
		"eviction before AOF":  {valkey9, evicting, offer("7.0.15", "", "0"), "c2", "c2"},
		"Valkey 9 is like 7.4": {valkey9, offer("7.2.4", "", "1"), offer("7.4.0", "", "1"), "c2", "c1"},
		"Valkey 8 is not":      {offer("7.4.1", "", "1"), valkey8, valkey9, "c2", "c1"},
		"both will do":         {valkey8, offer("7.2.0", "", "1"), offer("8.10.0", "", "1"), "c1", "c1"},
	} {
		offers := map[string]Offer{"c1": test.c1, "c2": test.c2}
		if got := top.ServerFor(5, offers); got != test.firstUse {
			t.Errorf("%s: a first use chooses %s, want %s", name, got, test.firstUse)
		}
		offers["q"] = test.q
		for _, next := range []*Topology{must(DrainCacheAmong(top, "q", offers)), must(RemoveCacheAmong(top, "q", offers))} {
			if got := next.Caches[next.DatabaseOf(3)].Name; got != test.drain {
				t.Errorf("%s: the database goes to %s, want %s", name, got, test.drain)
			}
		}
	}
}

func TestAMoveFromAServerThatIsAwayNamesAllItsDatabases(t *testing.T) {
	away := must(t)(MarkDown(withDatabases(t, map[int]string{3: "q", 7: "q"}), []string{"q"}))
	wantRefused(t, "databases 3, 7")(away.MoveDatabase(3, "c1"))
}
