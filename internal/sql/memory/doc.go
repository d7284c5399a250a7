// Package memory is the SQL port's one budget for what grows with a statement: its text, its syntax trees, and the rows
// that the sidecar holds for it. It belongs to one event loop, and knows no socket.
//
// A client's Account reserves memory before it is used. A reservation that the budget can never hold fails at once with
// 54000. One that others stand in the way of waits for them, and then fails with 53200.
package memory
