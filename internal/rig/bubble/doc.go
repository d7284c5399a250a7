// Package bubble runs a test in virtual time. Tests call its Test in place of synctest.Test, which can crash the race
// detector (golang/go#78156).
//
// Go 1.26 gives all timers of a bubble one context of the detector, and only one thread at a time may use a context:
//
//  1. A goroutine receives from a timer that is due, so its thread runs that timer, in the bubble's context.
//  2. Meanwhile another thread runs another timer of the bubble, in the same context.
//  3. Both threads append to the context's trace. The process ends with "ThreadSanitizer: CHECK failed", or a SIGSEGV.
//
// A thread keeps its processor while it runs a timer, so with GOMAXPROCS at 1 step 2 cannot happen. The detector still
// finds races, since it looks for missing synchronization and not for simultaneous accesses.
package bubble
