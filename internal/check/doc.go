// Package check has the rules that a database must meet to be a shard. It is pure: a description from package
// pgcatalog and the intended Layout go in, and findings come out. Every command, and the check before a migration
// commits, takes its verdict from here, so that they cannot disagree.
//
// Findings judges the tables of one database, Differences and RoleDifferences two shards against each other, and
// Requirements a server. Migrated judges a migration, and ShardNewTables chooses the shard keys of its new tables.
// Rules that need a part of the description that the caller has not read, such as the role's rights, find nothing.
//
// The functions check_table and check_reference on a shard repeat some rules. They run under the table's lock, where a
// description that was read earlier may be out of date.
package check
