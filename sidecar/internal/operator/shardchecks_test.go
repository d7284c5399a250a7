package operator

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"ringside/shard/keyspace"
	"ringside/sidecar/admin"
)

func TestANewShardIsChecked(t *testing.T) {
	const pooler = "postgres://r@h:6432/app"
	for _, c := range []struct {
		dsn, direct string
		budget      int64
		want        string
	}{
		{pooler, "", 64, ""},
		{pooler, "host=h user=r", 1, ""},
		{pooler + "?pass%77ord=hush", "", 64, "dsn carries a password"},
		{pooler, "postgres://r:hush@h/app", 64, "direct_dsn carries a password"},
		{pooler, "hush", 64, "direct_dsn must be a PostgreSQL connection string"},
		{pooler, "", 0, "max_connections is 0: it must be from 1 to 10000"},
		{pooler, "", 10001, "max_connections is 10001"},
	} {
		err := checkNewShard(admin.NewShard{Name: "s3", DSN: c.dsn, DirectDSN: c.direct, MaxConnections: c.budget})
		if c.want == "" {
			if err != nil {
				t.Errorf("%+v: %v", c, err)
			}
			continue
		}
		bad, ok := errors.AsType[*admin.BadChangeError](err)
		if !ok || !strings.HasPrefix(bad.Reason, c.want) || strings.Contains(bad.Reason, "hush") {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestOnlyATableThatItsKeyspacesShardIsAttached(t *testing.T) {
	keyspaces := []*keyspace.Keyspace{
		{Name: "user", Table: "users", ShardBy: "id"},
		{Name: "name", Table: "users", ShardBy: "id"},
		{Name: "order", Table: "orders", ShardBy: "tenant"},
		{Name: "total", Table: "orders", ShardBy: "id"},
		{Name: "film", Table: "films", ShardBy: "id", Home: true},
	}
	for table, want := range map[string]string{
		"users":   "id <nil>",
		"orders":  "by different columns",
		"films":   "keyspace film says sharded: false",
		"rentals": "`ringside table shard rentals --by COLUMN` shards a table without one",
	} {
		column, err := attachColumn(keyspaces, table)
		if got := fmt.Sprint(column, " ", err); !strings.Contains(got, want) {
			t.Errorf("%s: %s", table, got)
		}
	}
}
