package tables

import (
	"slices"

	"ringside/internal/each"
	"ringside/sidecar/topology"
)

// This file decides which record follows which.

// cancellable reports whether sharding can still be taken back in a step (T4).
func cancellable(step topology.TableStep) bool {
	return step == topology.TablePreparing || step == topology.TableCopying
}

// cancelled returns the record of a table whose sharding or replication is taken back. A reference table whose repair
// has failed stays one.
func cancelled(table topology.Table, why string) topology.Table {
	switch table.Failure = why; {
	case table.Step != topology.TableReplicating:
		table.Step = topology.TableCancelling
	case table.Kind == topology.ReferenceTable:
		table.Step = ""
	default:
		table.Step = topology.TableReleasing
	}
	return table
}

// together returns the tables that take their next step together with the given one. Reference tables do, because
// foreign keys may join them in a cycle.
func together(t *topology.Topology, table topology.Table) []topology.Table {
	if table.Step != topology.TableReplicating && table.Step != topology.TableReleasing {
		return []topology.Table{table}
	}
	return slices.DeleteFunc(slices.Clone(t.Tables()), func(other topology.Table) bool {
		return other.Step != table.Step || other.Begun != table.Begun
	})
}

func names(tables []topology.Table) []string {
	return each.Map(tables, func(table topology.Table) string { return table.Name })
}

// prepared returns the record of a table that has its guard. astray says that the home shard has rows
// that other shards own.
func prepared(table topology.Table, astray, homeOwnsAll bool) topology.Table {
	switch {
	case astray:
		table.Step = topology.TableCopying
	case table.Kind == topology.HomeTable && !homeOwnsAll:
		// No row moves, but new ones will go to shards that a sidecar with the old record does not ask.
		table.Kind, table.Step = topology.ShardedTable, topology.TableSwitching
	default:
		table.Kind, table.Step = topology.ShardedTable, ""
	}
	return table
}

// following returns the record after any other step than topology.TablePreparing has been carried out.
func following(table topology.Table) topology.Table {
	switch table.Step {
	case topology.TableCopying:
		table.Step = topology.TableCommitting
	case topology.TableCommitting:
		table.Kind, table.Step = topology.ShardedTable, topology.TableSwitching
	case topology.TableSwitching:
		table.Step = topology.TableCleaning
	case topology.TableDetaching:
		table.Kind, table.Step = topology.HomeTable, ""
	case topology.TableReplicating:
		table.Kind, table.Step = topology.ReferenceTable, ""
	default:
		table.Step = ""
	}
	if table.Kind == topology.HomeTable && table.Step == "" {
		table.Column = ""
	}
	return table
}
