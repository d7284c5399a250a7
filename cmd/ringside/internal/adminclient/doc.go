// Package adminclient is the client of a sidecar's admin API, for the ringside command and for ringside top.
//
// A Client has typed methods for the routes that the command uses. The answers are the types that sidecar/admin
// encodes, so each is declared once. The Await methods poll until a committed change has been carried out; what a
// poll means is decided by pure functions.
//
// Errors are written for the operator at the command line: they say what to do next, and name its flags.
package adminclient
