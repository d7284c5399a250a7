// Package login takes a PostgreSQL client from its first byte to AuthenticationOk. It blocks, so it runs on a goroutine
// of the client's own, and the caller bounds it with a deadline on the connection.
//
//	negotiate.go  SSLRequest, GSSENCRequest, direct TLS, CancelRequest, and clients of other protocols
//	startup.go    the StartupMessage: protocol version, user, database and settings
//	scram.go      SCRAM-SHA-256, with channel binding under TLS
//	user.go       a user's two passwords
//
// # Promises
//
//   - No byte is read beyond the last message of the login, so the socket can be handed to an event loop.
//   - No byte that came in plain text is taken for one that came by TLS.
//   - An unknown user gets the same messages, at the same cost, as a known one with a wrong password.
//   - No message may be longer than maxMessage, and a Request refers to none of them.
package login
