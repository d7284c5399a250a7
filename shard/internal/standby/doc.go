// Package standby tells whether all physical standbys of a PostgreSQL server, asynchronous ones included, have its WAL
// up to a position. What a standby has flushed survives its promotion, so one that replays late on purpose holds
// nothing up.
//
// A standby is known by its connection, by its replication slot, or because a Tracker has seen it lately. Its position
// is known by pg_stat_replication, which needs pg_monitor, or by its slot, which needs no right. A standby whose
// position is unknown counts as behind.
package standby
