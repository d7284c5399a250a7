// Package sequences gives a SQL client's new rows the values of the home shard's sequences (ids.go), and has its
// currval and lastval give what one server would.
//
// A client's values for currval and lastval arise in two places: in its session on the home shard, and in the sidecar,
// which draws the ids of sharded tables. The former stay where they are until the session is about to lose them
// (session.go). A statement that asks for one is given those that the session lacks (calls.go).
//
// Invariant: when a statement may read a value in the client's session, what the session has there is later than all
// that the client has elsewhere. So a function, whose calls the sidecar cannot replace, gets the right value or none.
//
// Everything belongs to the event loop.
package sequences
