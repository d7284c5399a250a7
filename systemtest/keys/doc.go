// Package keys shows that the real program loses no plain key when it moves keys between cache servers: in hand-overs
// and in adoption (promise P9).
//
// It holds tests only.
//
//	queue_test.go     BullMQ and asynq run each job once while their server is drained and brought back
//	stray_test.go     keys that a script made outside its tag stay, and are counted and named
//	adopt_test.go     keys that lie by an unknown hash, and keys that two servers have
//	twemproxy_test.go both proxies serve one pool, and its keys move onto the ring under traffic
//	payload_test.go   every type arrives at a server that refuses DUMP payloads
//	memory_test.go    destinations and sources that are full
//	cancel_test.go    cache cancel at each step of a change
//	crash_test.go     sidecars, sources and destinations that are killed during a hand-over
//	newpods_test.go   all sidecars are replaced by ones without saved state
//	evicted_test.go   servers evict the marker and the copy of the topology
//	hold_test.go      a hold that begins by a late command
//	keyspace_test.go  SCAN, KEYS, DBSIZE and FLUSHDB during a hand-over
//	database_test.go  whole databases move under load, crashes and cancels
//	pubsub_test.go    subscribers hear each message once, and nothing of copies and purges
//
// The other files are fixtures. Sidecars reach each cache server through a relay, where a trap stops a hand-over at a
// chosen step for as long as a test needs: no test races against the hand-over. Only trap_test.go and the relay's
// corruption of payloads know what a hand-over sends.
package keys
