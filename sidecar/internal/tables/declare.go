package tables

import (
	"slices"

	"ringside/internal/finding"
	"ringside/shard/keyspace"
	"ringside/sidecar/topology"
)

// situation is what decides the record of a keyspace's table.
type situation struct {
	record      *topology.Table // nil: none yet
	survey      Survey
	homeOwnsAll bool
	moving      bool // a move is open
	// served says that the keyspace may have been served without a record, and so as that of a sharded table.
	served bool
}

// declare returns the record that the table of ks should have. A keyspace gets what it asks for unless that would put
// rows out of reach.
func declare(ks *keyspace.Keyspace, s situation) topology.Table {
	if s.record == nil {
		return declareFirst(ks, s)
	}
	table, guardedBy := *s.record, s.survey.GuardedBy
	table.Visible = s.survey.Visible
	switch {
	case table.Step != "" || table.Kind.OnHome():
	case guardedBy != "":
		table.Column = guardedBy // the column may have been renamed
	case ks.Home && s.homeOwnsAll && !s.moving:
		table.Kind, table.Column = topology.HomeTable, ""
	case ks.Home:
	case s.homeOwnsAll, !slices.Contains(s.survey.Columns, table.Column), !s.survey.HasRows && s.survey.onlyOnHome():
		table.Column = ks.ShardBy
	}
	return table
}

func declareFirst(ks *keyspace.Keyspace, s situation) topology.Table {
	table := topology.Table{Name: s.survey.Name, Visible: s.survey.Visible, Kind: topology.ShardedTable}
	switch {
	case s.survey.GuardedBy != "":
		table.Column = s.survey.GuardedBy
	case ks.Home, !s.served && s.survey.onlyOnHome() && (s.survey.Astray || s.moving):
		table.Kind = topology.HomeTable
	default:
		table.Column = ks.ShardBy
	}
	return table
}

// agrees reports whether a record is what ks asks for, so that the shards need not be asked.
func agrees(table *topology.Table, ks *keyspace.Keyspace) bool {
	switch {
	case table == nil:
		return false
	case ks.Home:
		return table.Kind.OnHome()
	}
	return table.Kind == topology.ShardedTable && table.Column == ks.ShardBy
}

// Disagreement says how ks differs from the record of its table, and what to do. It is zero if they agree.
func Disagreement(t *topology.Topology, ks *keyspace.Keyspace) finding.Finding {
	const servedFromHome = "keyspace %s is served from shard %s alone, because table %s is a %s table"
	table := t.Table(ks.Table)
	switch {
	case t.Misplaces(ks) != nil:
		return finding.Newf("table %s is sharded by %s, and keyspace %s looks for rows by %s",
			table.Name, table.Column, ks.Name, ks.ShardBy).
			Fixf("its pattern must have the field %s, and its shard_by must name it. Until then its commands are refused",
				table.Column)
	case table == nil || table.Step != "" || agrees(table, ks):
		return finding.Finding{}
	case table.Kind == topology.ReferenceTable:
		return finding.Newf(servedFromHome, ks.Name, t.Home(), table.Name, table.Kind).
			Fixf("give the keyspace `sharded: false`")
	case table.Kind == topology.HomeTable:
		return finding.Newf(servedFromHome, ks.Name, t.Home(), table.Name, table.Kind).
			Fixf("give the keyspace `sharded: false`, or run %s", ShardCommand(table.Name, ks.ShardBy))
	case ks.Home && table.Column == ks.ShardBy: // an operator has sharded the table since, and the record decides (T1)
		return finding.Finding{}
	case ks.Home:
		return finding.Newf("keyspace %s says `sharded: false`, but table %s is sharded by %s, and is served so",
			ks.Name, table.Name, table.Column).
			Fixf("remove that setting, or run %s", DetachCommand(table.Name))
	}
	return finding.Newf("table %s is sharded by %s, and keyspace %s by %s, so its rows cannot move",
		table.Name, table.Column, ks.Name, ks.ShardBy).
		Fixf("give the keyspace `shard_by: %s`", table.Column)
}
