// Package handover moves plain keys between cache servers while clients use them. When the ring changes, a hand-over
// (topology.Handover) takes the keys of the vnodes that one server has lost to their new owners. The package also
// prepares servers that join or return. It is the only package that deletes an application's keys without a client's
// command, and it does so only in gate.go (promise P9). It knows nothing of clients, rows or shards.
//
// # Terms
//
//	source     the former owner of the keys, Handover.From
//	new owner  the server that owns a key's vnode after the change
//	marker     the key rs:ring on each cache server (topology.Marker). It has the latest epoch that the server knows
//	           of, and the state of each hand-over from that server: open (copying), held (commands are paused) or
//	           handed (the keys have switched)
//	caller     a connection on which a sidecar sends commands on plain keys (topology.Caller). Its client name says
//	           which topology it routes by, and which hand-overs it has seen held
//	migrator   the code that moves one key; its type is Carrier
//	driver     the sidecar that takes a whole hand-over to its end
//
// Sidecars read the marker, so the server that has the keys decides who serves them. One driver acts at a time. It
// holds a lease on the source, the key rs:driver:<since>.
//
// # The hand-over from format 2 on
//
// Each new owner has two keys for a hand-over. The claim holds the token of the driver that may copy there. The ledger
// is the set of the keys that are copies.
//
//	1  set the marker to the epoch, and open
//	2  take the claims, discard what the ledgers list   earlier drivers are shut out, and their copies are gone
//	3  track changes on the source; copy all keys       then those that have changed, until few do
//	4  wait until no caller is of an older epoch
//	5  mark held; wait until all callers say so         no command reaches the moving keys any more
//	6  copy the last changes; seal the claims           the copies are exact
//	7  mark handed                                      all keys change owner at this instant
//	8  delete from the source what a ledger lists       other keys that it does not own are counted and reported
//
// Before step 7 the source has every key, so a failure loses nothing. A *StopError in step 3 leaves the hand-over open.
// A *StopError during the hold, or a topology that is Ending, sets the marker to cancelled, and the copies are
// discarded.
//
// Only the driver knows which keys have changed. So a new driver that finds a hand-over held goes on to step 7 if a
// claim is sealed. Otherwise it cancels the hand-over, and topology.Conclude begins another. A late driver does no
// harm:
//
//  1. Driver A reads key k from the source, and stalls.
//  2. Driver B takes the claim, copies k, and switches. A client deletes k on the new owner.
//  3. A stores k. The script finds that the claim is not A's token, and refuses.
//
// # Replicas
//
// A failover takes a server back to what one of its replicas had. So the driver waits for all replicas, also for those
// that have left lately (internal/durability):
//
//	when             for the replicas  so that
//	before 2 and 4   of both sides     no copy and no hold begins that could not end
//	before the seal  of both sides     every successor has the copies, or knows of the hold
//	after the seal   of new owners     every successor has the seal
//	before 8         of new owners     the same holds if a driver of an older build has switched
//	at the end       of both sides     no successor has originals, discarded copies or a ledger
//
// A wait that fails during the hold cancels the hold. The other waits go on, and show in Progress.Err. Format 1 and
// Adopt wait between storing a batch and deleting it.
//
// # Full servers
//
// Copies need room on their destination (room.go), unless it evicts freely and so do all servers that hand keys to it
// (redisinfo.EvictsFreely). The destination then has an allowance: it may evict by its own policy, and a copy that it
// loses is only a miss. Each key takes its idle time or its frequency along (heat.go), so the coldest keys of both
// servers go. Before Redis 7.2, and always in format 1 and Adopt, reading a key counts as a use on the source. A second
// attempt, as after the end of a lease, then finds the keys warmer than they are.
//
// A server may evict the hand-over's own keys too:
//
//	ledger      Copies are also discarded by their ownership (unlisted.go), and originals are deleted in the same way.
//	            With an allowance the attempt goes on, and replaces whatever it finds. Without one it stops, unless it
//	            has sealed.
//	claim       With an allowance it is put back while the hand-over is open (reclaim.go). Else the attempt fails.
//	seal        A driver that finds the hold cancels it. A late driver reads the marker after it has taken the claims.
//	staged key  With an allowance the key counts as evicted. Else the attempt fails.
//	lease       Another driver may take it, and begins anew.
//
// The ledger is written with an allowance too, as far as there is room, because drivers of 0.4.0 and earlier know
// copies only by it. Those drivers stop at a full destination, and a newer driver then takes their lease (relieve.go).
//
// # Whole databases
//
// A whole database 0 is a placement of vnodes like any other. Each other database that moves is one more destination of
// its source's hand-over. It has its own claim and ledger, and switches at the same instant as the rest.
//
//   - Claims, ledgers and staged keys are in database 0, and the scripts use SELECT. In another database every name is
//     the application's, and ringside has no key there.
//   - The database must be empty on the destination, and must get no other keys until the seal. Only what a ledger
//     lists is ever discarded or purged, except on servers that evict.
//   - Function libraries that the destination lacks are loaded there before the hold. None is replaced or deleted.
//   - A driver that finds a hold completes it only if every database is sealed. If a destination is given up after the
//     switch, or comes back without its seal, the source keeps what it still has of that database, as strays.
//
// Tracking names a key without its database, so the driver looks a changed name up in every database that moves.
// verify.go finds what tracking does not report: which database was flushed, consumer groups, XSETID and SWAPDB.
//
// Tracking does not say what has changed in a key either. So a large key that changes all the time is copied once more
// during the hold, which lasts that long.
//
// # From twemproxy
//
// While a pool of twemproxy places the keys, each of its servers is the source of one hand-over, and a new owner in all
// others. The vnodes alone then do not say which keys move, so all code here asks a placer (placer.go).
//
// # Preparing a server
//
// Admit tests a Redis process that joins, comes back or was restarted. It writes the marker, and keeps sidecars with
// older topologies out. It empties database 0 only if candidate.decide says so, and never empties another database.
// Adopt moves keys of database 0 that lie on the wrong server to their owners. Vet checks a server's new address before
// the topology gets it, and Admit fences the former address afterwards (address.go).
//
// # Invariants
//
//	H1  No key is lost: it is removed from the source only after it was on the new owner and its replicas.
//	H2  No key comes back: once a key is settled, no value from the source reaches the new owner any more, even if
//	    migrators are still running.
//	H3  What was decided by an earlier topology can change nothing on a server that knows of a later one.
//	H4  An expired key is not put back, and no key's life gets longer.
//	H5  Every wait, batch and queue has a bound.
//
// They hold in all formats. The one exception to H1 is a cache server that evicts keys.
//
// They all rest on the marker. Only a server with an allkeys policy can evict it, and sidecars read it all the time. A
// driver puts a lost marker back within a second. Until then no key moves, which causes errors but no loss. From format
// 2 on, any sidecar puts it back at its next probe (rebuiltMarker), and new connections to a source wait for that.
//
// # The hand-over in format 1
//
// The rest of this comment is about format 1. Sidecars of 0.1.0 take part in it, so the keys switch first and move
// afterwards:
//
//	1  set the marker to the epoch, and open       a sidecar that connects now has the topology, or avoids the server
//	   wait until the topology is known to count, and the source knows of no later one
//	2  wait until no caller is of an older epoch   after 3 s their connections are ended
//	   set the new owners' markers to the epoch
//	3  mark held                                   a caller that sees it pauses these vnodes, and says so in its name
//	4  wait until all callers have said so         after 300 ms their connections are ended
//	   move the keys that have a tag               scripts touch keys of their tag that they do not declare
//	5  mark handed                                 commands go to the new owner, for keys that are settled
//	6  SCAN the source repeatedly                  move the keys of lost vnodes, and count other keys it does not own
//	7  a scan finds nothing                        the hand-over is finished, and the topology may drop it
//
// A caller sets its name within its stream of commands, so the name proves that all its earlier commands have run. A
// connection that has been ended has no command left that could run. So from step 5 on, nobody writes the moving keys
// on the source, and they can only disappear there.
//
// Where two topologies of one epoch can be made, one of them is displaced (Deps.Decided). Nothing is taken from the
// source until it is known which, since the other topology looks for the keys where they were. Both may have hand-overs
// with the same names. A finished hand-over is therefore scanned again if it has come to cover more vnodes.
//
// Each step can be retried, and the marker only goes forward. So a driver may die at any point, and two drivers may run
// at once by mistake.
//
// # Moving one key in format 1
//
//	lease     new owner  SET rs:carry:<key> token NX PX   if another migrator has the lease, try later
//	dump      source     DUMP, PTTL                       if the key is absent, release
//	restore   new owner  RESTORE, with the expiry time    only if the lease is still ours and the key is not there
//	remove    source     UNLINK                           once the new owner's replicas have the key
//	release   new owner  UNLINK rs:carry:<key>            whoever holds the lease
//
// A command on a key of a lost vnode goes to the new owner only when the key is settled there. The sidecar first asks
// the source with EXISTS:
//
//	absent    it removes rs:carry:<key> on the new owner, which may precede the command in one pipeline
//	present   it calls Carry, and waits until that returns nil
//
// The key is then settled, and stays so.
//
// # Why format 1 is safe
//
// H2 is the hard one. A migrator can stall at any point, for any time. It may have read a value and lost its lease by
// expiry, and then go on after another has moved and settled the key and a client has deleted it. So a value is stored
// only under a lease that was taken before the value was read. Settling ends all leases, after the key was seen to be
// gone from the source. A migrator with an older lease is then refused, and one with a newer lease finds nothing to
// read.
//
// That is why a release removes any lease, and not only the migrator's own. It is also why a sidecar that finds nothing
// on the source must remove the lease: another migrator may have read the key just before its removal, and still hold
// the lease. Ending a lease that a migrator needs only costs that migrator a retry.
//
// H4: the lease reports the new owner's time, and the dump with its PTTL comes after the lease. So that time plus the
// PTTL is no later than the key's expiry on the source. RESTORE stores nothing if that moment has passed.
//
// H3: dump, restore and remove check the marker of their server. It must not be of a later epoch than the migrator's
// topology, and the source's must say handed. When a vnode is handed back, its new owner may be the former source, and
// that server's marker is raised before step 3. There is no such order when a vnode comes back because its owner went
// down. Run then marks all servers at once (markAll), and sidecars do not use the vnode for a second
// (topology.Topology.Lost).
//
// explore_test.go runs all orders of these steps in a small model, and finds a wrong read if any rule is left out.
//
// # What a copy keeps
//
// Before a change, a trial copies one key of each type, and checks that the keys fit on each destination (trial.go).
// Keys travel by DUMP and RESTORE, or by value where that fails (package keycopy). Expiry times stay exact if the two
// servers' clocks agree. Otherwise a key keeps its remaining life. Streams with consumer groups are copied again in the
// hold, because Redis does not report XREADGROUP and XACK as changes.
//
// If a new owner has served keys and is then lost, their leftovers on the source are deleted, since they may be
// outdated.
package handover
