// Package wire reads and writes the messages of PostgreSQL's protocol, in place and without allocating. It knows no
// socket. Messages that are off the hot path are encoded by pgproto3.
package wire
