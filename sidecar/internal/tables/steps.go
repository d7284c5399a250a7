package tables

import "ringside/sidecar/topology"

// This file decides which record follows which.

// cancellable reports whether sharding can still be taken back in a step (T4).
func cancellable(step topology.TableStep) bool {
	return step == topology.TablePreparing || step == topology.TableCopying
}

func cancelled(table topology.Table, why string) topology.Table {
	table.Step, table.Failure = topology.TableCancelling, why
	return table
}

// prepared returns the record of a table that has its index and its guard. astray says that the home shard has rows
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
	default:
		table.Step = ""
	}
	if table.Kind == topology.HomeTable && table.Step == "" {
		table.Column = ""
	}
	return table
}
