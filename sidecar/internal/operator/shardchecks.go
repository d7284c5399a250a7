package operator

import (
	"fmt"

	"ringside/shard/keyspace"
	"ringside/sidecar/admin"
	"ringside/sidecar/config"
	"ringside/sidecar/internal/tables"
	"ringside/sidecar/topology"
)

// The functions of this file check requests about shards, without I/O.

func badChange(format string, args ...any) error {
	return &admin.BadChangeError{Reason: fmt.Sprintf(format, args...)}
}

func checkNewShard(want admin.NewShard) error {
	if err := config.CheckName(want.Name); err != nil {
		return badChange("name %v", err)
	}
	if err := checkSharedDSN("dsn", want.DSN); err != nil {
		return err
	}
	if want.DirectDSN != "" {
		if err := checkSharedDSN("direct_dsn", want.DirectDSN); err != nil {
			return err
		}
	}
	if err := config.CheckWeight(want.Weight); err != nil {
		return badChange("weight %v", err)
	}
	return checkBudget(want.MaxConnections)
}

// checkSharedDSN checks a connection string that is to stand in the topology. key is its name in the configuration.
func checkSharedDSN(key, dsn string) error {
	parsed, err := config.ParseSharedDSN(dsn)
	if err != nil {
		return badChange("%s %v", key, err)
	}
	if parsed != dsn { // the request's own text is stored
		return badChange("%s must be written as %q", key, parsed)
	}
	return nil
}

func checkBudget(n int64) error {
	if n < 1 || n > config.MaxConnections {
		return badChange("max_connections is %d: it must be from 1 to %d", n, config.MaxConnections)
	}
	return nil
}

// attachColumn returns the column by which the keyspaces shard a table.
func attachColumn(keyspaces []*keyspace.Keyspace, table string) (string, error) {
	cure := tables.ShardCommand(table, "COLUMN")
	column := ""
	for _, ks := range keyspaces {
		switch {
		case ks.Table != table:
		case ks.Home:
			return "", &topology.Refusal{Reason: fmt.Sprintf(
				"keyspace %s says sharded: false, so table %s stays on the home shard: %s shards it", ks.Name, table, cure)}
		case column != "" && column != ks.ShardBy:
			return "", &topology.Refusal{Reason: fmt.Sprintf(
				"table %s stands behind keyspaces that divide it by different columns", table)}
		default:
			column = ks.ShardBy
		}
	}
	if column == "" {
		return "", &topology.Refusal{Unknown: true, Reason: fmt.Sprintf(
			"no keyspace has table %q: %s shards a table without one", table, cure)}
	}
	return column, nil
}
