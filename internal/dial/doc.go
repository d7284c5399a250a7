// Package dial opens every connection of ringside to Redis, Sentinel and PostgreSQL. It knows none of their protocols.
//
// # Promises
//
//   - A slow or failing name server delays only the first connection to a name. A look-up goes on when its caller has
//     left, and later callers fall back on its answer (names.go).
//   - Every connection asks the name server again, so a changed name counts as soon as the name server has told.
//   - If a look-up has a part in a failure, the error wraps a *net.DNSError.
//   - Within the caller's deadline, every address of a name is tried and a lost SYN is made up for. So a dead server
//     takes no longer than that deadline to be found out (dial.go).
//   - A connection fails 25 s after its peer has vanished, and stays open for as long as a live peer does not read
//     (liveness.go). Outside of Linux, the first holds only for an idle connection.
//
// The remembered answers belong to the process, like the resolver that has given them. They are the same for all
// sidecars in it.
package dial
