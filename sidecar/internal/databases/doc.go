// Package databases looks at the numbered databases of the cache servers, and gives a database its first server.
//
// A Surveyor asks every server which databases it has, how many keys are in each, and whether it evicts keys. The
// resulting Survey answers `ringside database list`, names the problems for the status report, and chooses the server
// of a database that has none. The Placer commits that choice when a client first uses the database, so a database
// that is never used ties no server down.
//
// The choice never hides keys: a database goes to the server that has keys in it, and nothing is chosen while a
// server that might have some cannot be asked. Moving a database is a matter of packages topology and handover.
//
// An empty database gets its server by a hash. That prefers servers which do not evict all keys, and then those with
// AOF. If exactly one server has keys in one of the databases 1 to 15, the database starts there, whatever the
// configuration file says.
package databases
