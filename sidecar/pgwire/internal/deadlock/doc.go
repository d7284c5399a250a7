// Package deadlock finds the cycles of lock waits that no single server sees:
//
//  1. A locks a row on s1, and B one on s2.
//  2. A waits on s2 for B, and B on s1 for A.
//
// A shard knows which session waits for which, and a sidecar knows which sessions belong to one client. A round of the
// Detector reads the shards' waits, asks all sidecars for their clients, and reads the waits again. A wait that both
// readings have has lasted all the while, so a cycle of such waits is real.
//
// A round begins when a client with several sessions has stalled for a second. The other sidecars are asked only if
// that client may be in a cycle. A writer that waits for a unique value on another shard does so in a session there, so
// the search sees that wait too.
//
// All sidecars choose the same victim, and only the victim's sidecar acts. Statements that do not wait cost nothing.
package deadlock
