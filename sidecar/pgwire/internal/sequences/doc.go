// Package sequences gives a SQL client's new rows their ids from the home shard's sequences, and makes the client's
// currval and lastval return what a single server would.
//
// A client's last values, which are what currval and lastval return, arise in two places: in its session on the home
// shard, and in the sidecar, which allocates the ids of sharded tables (ids.go). The values in a session stay there
// until the session is about to lose them, and are read only then (session.go). When a statement calls currval or
// lastval, the sidecar rewrites the call so that it also knows the values that the session lacks (calls.go).
//
// # Types
//
//	Shared         one for each event loop; has the source of ids (client.go)
//	Client         one for each client; notes what each statement may do to its last values (client.go, follow.go)
//	lastValues     the last values of a Client that the sidecar holds (lastvalues.go, triggers.go)
//	Session        one for each pooled session (session.go)
//	sessionValues  stands for the last values that one Client has in one Session (session.go)
//	Apart          caches which sequences are set apart (apart.go)
//
// Everything belongs to the event loop.
//
// # Terms
//
//   - To allocate is to take a value from a sequence, as nextval does. A bind.Draws lists the sequences from which a
//     statement may allocate. Sequences are identified by their OIDs on the home shard.
//   - A block is a supply of a sequence's values that the sidecar has allocated ahead (package ids).
//   - The client's clock is a counter that orders its last values, since they reach the sidecar in any order.
//   - A last value is unknown if the client has one, but the sidecar cannot tell which. currval and lastval then never
//     return an older value in its place.
//   - A sequence is set apart if an operator has made the shards' copies of it give different values.
//   - Code is what a statement makes the server run: functions, triggers, rules and defaults.
//
// # Invariant
//
// When a statement may read a last value in the client's session, the values in that session are later than all that
// the client has elsewhere. So a function, whose calls the sidecar cannot rewrite, gets the right value or none.
package sequences
