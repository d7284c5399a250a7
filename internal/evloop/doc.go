// Package evloop runs many sockets on one goroutine: epoll on Linux, kqueue on macOS. It knows no protocol.
//
// A Loop works in turns. One turn waits for readiness, reads each ready connection once, runs the tasks and timers that are due,
// and then writes everything that was appended to any connection, with one system call per connection. So a proxy that answers
// fifty clients through one upstream pays for one write to that upstream per turn, however many requests came in.
//
// A loop reads every ready connection before it writes to any, because sending costs more than all its other work.
//
// A busy loop waits in a system call. On Linux a quiet one waits in the runtime's netpoller, which lets the runtime's
// monitor thread sleep; pace_linux.go decides between the two.
//
// # Who may call what
//
// A Loop belongs to the goroutine that is inside Run, and everything that hangs on it (Conn, Timer, Listener) with it. Until Run
// is called it belongs to whoever made it, so that listening can fail at start. Methods whose comment says "any goroutine" are
// the exceptions: Submit, Stop, Stats, those of Accepted. Handlers, tasks and timers run on the loop, must not block, and may call
// anything, also from inside each other's calls: no method of this package calls a Handler back from within a call that the
// Handler made, save Adopt, which calls OnOpen. The only goroutines of a loop's own are those of DialFunc and Attach,
// and Run outlasts them.
//
// # Promises
//
//	E1  A Conn never reaches a descriptor that is not its own. Descriptors are closed at the end of the turn, events carry a
//	    generation, and a Conn that is closed ignores every call.
//	E2  OnClose comes exactly once, at the end of a turn, and is the last call for that Conn.
//	E3  What was written is sent in order or the Conn is closed. What was read and not consumed is presented again.
//	E4  Nothing is unbounded unless the Handler makes it so: reading can be paused, unread output has watermarks, an idle
//	    connection holds no buffer, and buffers of more than 64 KiB are never kept.
//	E5  A peer that has shut down its writing side still gets what it is owed; a last reply arrives before the close.
//	E6  No lack of descriptors, and nothing a peer does, ends the loop.
//	E7  Submit returning true means the task runs; a task that submits itself starves nobody.
//	E8  With OnPanic, a panic skips no other event, task or timer.
//
// They are what promises P6 and P8 of docs/design/architecture.md stand on.
//
// # Alternatives that gain nothing
//
//   - Delaying output by one turn: each server's replies bring a turn of their own, so clients get as many sends, and
//     larger batches to the servers save no CPU time.
//   - Holding requests until the server has answered the previous ones, as in Nagle's algorithm: it lowers throughput.
//   - Writing to servers before or after clients within a turn, and SCHED_BATCH: neither makes a measurable difference.
//   - Waiting for a server's reply in a raw system call before parking: until it returns, no thread polls for the
//     other loops or for goroutines, such as those of TLS. They would pay with up to a round trip for the little saved.
//   - Reading more than 256 KiB at a time: it is no faster.
package evloop
