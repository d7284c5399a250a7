// Package handover carries plain keys from the cache servers that have lost their vnodes (topology.Handover) to the new owners, while they are used.
// It also takes servers in, and is the only package that deletes keys of applications unasked (promise P9, gate.go).
//
// # Words
//
// Source: the former owner, h.From. New owner: who owns the vnode now. Marker: the key rs:ring on each cache server (topology.Marker), which says
// up to which epoch the server has heard, and how far each hand-over from it is: open, held, handed. Caller: a connection by which a sidecar
// sends plain keys; its name says by which topology, and which hand-overs it has seen held (topology.Caller). Carrier: whoever
// carries one key. Driver: whoever sees a whole hand-over to its end.
//
// Sidecars ask the marker; the server on which the keys are decides. One driver acts at a time, by a lease on the
// source (rs:driver:<since>).
//
// # The hand-over in format 2
//
// Each new owner has two keys for it: the claim, which holds the token of the driver that may copy there, and the
// ledger, the set of the keys that are copies.
//
//	1  marker: the epoch, and open
//	2  take the claims, discard what the ledgers list   earlier drivers are shut out, and their copies are gone
//	3  track changes on the source; copy all keys       then those that have changed, until few do
//	4  wait until no caller is of an older epoch
//	5  marker: held; wait until all callers say so      no command reaches the moving keys any more
//	6  copy the last changes; claims: sealed            the copies are exact
//	7  marker: handed                                   all keys change owner at this instant
//	8  delete from the source what a ledger lists       what else it has of others is counted and named
//
// Before step 7 the source has every key, so a failure loses nothing. A *StopError in step 3 leaves the hand-over open.
// One in the hold, or a topology that is Ending, makes the marker say cancelled, and the copies are discarded.
//
// Only the driver knows which keys have changed. So a driver that finds a hand-over held goes on to step 7 if a claim
// is sealed, and cancels it otherwise; topology.Conclude then begins another. A late driver does no harm:
//
//  1. Driver A reads key k from the source, and stands still.
//  2. Driver B takes the claim, copies k, and switches. A client deletes k on the new owner.
//  3. A stores k. The script finds that the claim is not A's token, and refuses.
//
// # Replicas
//
// A failover takes a server back to what one of its replicas had. So the driver waits for all replicas, also for those
// that have left lately (internal/durability):
//
//	before 2 and 4   of both sides    no copy and no hold begins that could not end
//	before the seal  of both sides    every successor has the copies, or knows of the hold
//	after the seal   of new owners    every successor has the seal
//	before 8         of new owners    a driver of an older build may have switched
//	at the end       of both sides    no successor has originals, discarded copies or a ledger
//
// A wait that fails in the hold cancels it. The others last, and show in Progress.Err. Format 1 and Adopt wait between
// storing a batch and deleting it.
//
// # Full servers
//
// Copies need room on their destination (room.go), unless it evicts freely and so do all servers that hand keys to it
// (redisinfo.EvictsFreely). It then has an allowance: it evicts by its own policy, and a copy that it loses is a miss.
// Each key takes its idle time or its frequency along (heat.go), so the coldest keys of both servers go. Before
// Redis 7.2, reading a key counts as a use on the source, so a second attempt finds the keys warmer than they are.
//
// A server may evict the hand-over's own keys too:
//
//	ledger      Copies are also discarded by their ownership (unlisted.go), and originals deleted so. With an allowance
//	            the attempt goes on, and replaces whatever it finds. Without one it stops, unless it has sealed.
//	claim       With an allowance it is put back while the hand-over is open (reclaim.go). Else the attempt fails.
//	seal        A driver that finds the hold cancels it. One that is late reads the marker after it has taken the claims.
//	staged key  With an allowance the key counts as evicted. Else the attempt fails.
//	lease       Another driver may take it, and begins anew.
//
// The ledger is written with an allowance too, as far as it has room, because drivers of the releases know copies only
// by it. Those stop at a full destination, and then lose their lease to a driver of this build (relieve.go).
//
// # Whole databases
//
// A whole database 0 is a placement of vnodes like any other. Each other database that moves is one more destination of
// its source's hand-over, with a claim and a ledger of its own, and switches at the same instant as the rest.
//
//   - Claims, ledgers and staged keys are in database 0, and the scripts SELECT. In another database every name is the
//     application's, and ringside has no key there.
//   - The database must be empty on the destination, and get no other keys until the seal. Only what a ledger lists is
//     ever discarded or purged, except on servers that evict.
//   - Function libraries that the destination lacks are loaded there before the hold. None is replaced or deleted.
//   - A driver that finds a hold completes it only if every database is sealed. If a destination is given up after the
//     switch, or comes back without its seal, the source keeps what it still has of that database, as strays.
//
// Tracking names a key without its database, so a changed name is looked up in every database that moves. verify.go has
// what tracking does not tell: which database was flushed, consumer groups, XSETID and SWAPDB.
//
// Tracking does not say what has changed in a key either. So a large key that changes all the time is copied once more
// in the hold, which lasts that long.
//
// # From twemproxy
//
// Where a pool of twemproxy places the keys, each of its servers is the source of one hand-over, and a new owner in all
// others. Which keys move is then not a matter of vnodes alone, so everything here asks a placer (placer.go).
//
// # The hand-over in format 1
//
// Sidecars of commit 46e1ff9 take part, so the keys switch first and are carried afterwards:
//
//	1  marker: the epoch, and open                   who connects from now on has the topology, or does not use the server
//	   wait until it is known that the topology counts, and that the source has heard of no later one
//	2  wait until no caller is of an older epoch     after 3 s their connections are ended
//	   markers of the new owners: the epoch
//	3  marker: held                                  who sees it holds commands on these vnodes back, and says so by its name
//	4  wait until all callers have said so           after 300 ms their connections are ended
//	   carry the keys that have a tag                scripts touch keys of their tag that they do not declare
//	5  marker: handed                                commands go to the new owner, for keys that are settled
//	6  SCAN the source again and again: carry what was lost, count what else is not the server's
//	7  nothing was found: carried; the topology may drop the hand-over
//
// A name that is set in the stream of commands vouches for all that was sent before it: that has been executed. A connection that is ended has nothing
// left that could be. So from step 5 on nobody writes lost keys to the source, and all that happens to one there is that it goes away.
//
// Where two topologies of one epoch may be made, one is displaced (Deps.Decided): nothing is taken from the source before it is known which, since the other one looks for
// the keys where they were. Both may have hand-overs with the same names; one that was carried is looked at again when it has come to mean more vnodes.
//
// Each step is repeatable and the marker only goes forward, so that drivers may die anywhere, and be two by mistake.
//
// # Carrying a key
//
//	lease     new owner  SET rs:carry:<key> token NX PX             nobody else has it, else later
//	dump      source     DUMP, PTTL                                 absent: release
//	restore   new owner  if the lease is ours and no key is there: RESTORE, with the time at which its life ends
//	remove    source     UNLINK                                     once the new owner's replicas have the key
//	release   new owner  UNLINK rs:carry:<key>                      whoever has it
//
// # Settling
//
// A command on a key of a lost vnode goes to the new owner only when the key is settled there. Who is to send it looks at the source first (EXISTS):
//
//	not there   remove rs:carry:<key> on the new owner (the same pipeline as the command, in front of it, will do): settled
//	there       Carry: settled when it returns nil
//
// What is settled stays so.
//
// # Invariants
//
//	H1  No key is lost: it is removed from the source only after it was on the new owner and its replicas.
//	H2  None comes back: once a key is settled, no value from the source gets to the new owner any more, whichever carriers are still under way.
//	H3  Whatever was decided by an earlier topology can change nothing on a server that has heard of a later one.
//	H4  An expired key is not put back, and no life gets longer.
//	H5  Every wait, batch and queue has a bound.
//
// They hold in both formats; the rest of this comment argues them for format 1. The one exception to H1 is a cache
// server that evicts what it has.
//
// # Why it is safe
//
// H2 is the hard one. Carriers stop anywhere, for any time: one may have read a value, lost its lease by time, and go on after the key was carried by
// another, settled and deleted. So a value is put only under a lease that was taken before it was read, and settling ends all leases, after the key
// was seen to be away from the source: a carrier with an older lease is refused, one with a newer lease finds nothing to read. That is
// why a release removes any lease, not only our own, and why who finds nothing on the source must remove it too: another carrier may have read the
// key just before it was removed, and hold the lease. To end a lease that somebody needs costs him one more try.
//
// H4: PTTL counts from the dump, which comes after the lease, and the lease tells the new owner's time. That time plus the PTTL is no later than the end
// of its life on the source, and RESTORE of what has ended puts nothing.
//
// H3: dump, restore and remove look at the marker of their server: it must not be of a later epoch than the carrier's topology, and the source's must say
// handed. When a vnode is handed back, the marker of its new owner, which may be the source of before, is raised before step 3. Where
// a vnode comes back because its owner went down there is no such order: Run marks all servers at once (markAll), and sidecars do
// not use the vnode for a second (topology.Topology.Lost).
//
// explore_test.go goes through all orders of these steps in a small world, and finds a wrong read as soon as one of the rules is left out.
//
// What it rests on: the marker. Only a server with an allkeys policy can evict it, and sidecars read it all the time.
// A driver puts a lost one back within a second; until then keys are not carried (errors, not losses). In format 2 any
// sidecar does so at its next probe (rebuiltMarker), and new connections to a source wait for that.
//
// # Making a server ready
//
// Admit tries a process that joins, comes back or was restarted, marks it, and keeps older topologies out. It empties
// database 0 only where candidate.decide says so, and never another one. Adopt carries keys of database 0 that lie on
// the wrong server to their owners. Vet looks at a new address of a server before the topology gets it, and Admit
// fences the former address afterwards (address.go).
//
// # Imports
//
// It imports ring, sidecar/topology, cache (connections, names, errors), sidecar/internal/keycopy, internal/redisinfo,
// internal/durability, internal/each, internal/failpoint, internal/keyplace, internal/wait and go-redis.
// It knows no client, no row and no shard.
package handover
