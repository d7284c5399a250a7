package operator

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"ringside/sidecar/admin"
	"ringside/sidecar/internal/sqlstats"
)

func TestSQLWarnings(t *testing.T) {
	for name, c := range map[string]struct {
		recent uint64
		kept   int
		want   string // empty: no warning
	}{
		"refusals that are over": {0, 4, ""},
		"long transactions":      {1, 2, "shorten their transactions"},
		"kept sessions":          {1, 3, "3 of the 4 in use stay with their clients; have fewer clients use pool_mode"},
	} {
		got := sqlWarnings(sqlstats.Snapshot{
			Total: sqlstats.Counts{Overloaded: 9}, Recent: sqlstats.Recent{Overloaded: c.recent},
			Pools: []sqlstats.Pool{{InUse: 4, Kept: c.kept}},
		})
		if c.want == "" && len(got) == 0 {
			continue
		}
		if c.want == "" || len(got) != 1 || got[0].Kind != admin.SQLOverloaded || !strings.Contains(got[0].String(), c.want) {
			t.Errorf("%s: %v, want %q", name, got, c.want)
		}
	}
}

func TestSQLSectionOfPools(t *testing.T) {
	r := &Reporter{}
	check := func(want string) {
		t.Helper()
		if got, err := json.Marshal(admin.PoolList{SQL: r.SQL()}); err != nil || string(got) != want {
			t.Errorf("%s, %v; want %s", got, err, want)
		}
	}
	check(`{"shards":null}`)
	r.SQLStats = func() sqlstats.Snapshot {
		return sqlstats.Snapshot{
			Total: sqlstats.Counts{Transactions: 70, Overloaded: 9},
			Users: []sqlstats.User{{Name: "app", Clients: 8, Waiting: 2}},
			Pools: []sqlstats.Pool{{Shard: "s1", User: "app", InUse: 4, Kept: 1, Idle: 3, Waiting: 2, OldestWait: time.Second}},
		}
	}
	check(`{"shards":null,"sql":{"clients":8,"waiting":2,"in_use":4,"idle":3,"transactions":70,"shed":9,"pools":[` +
		`{"shard":"s1","user":"app","in_use":4,"kept":1,"idle":3,"waiting":2,"oldest_wait_ms":1000}]}}`)
}
