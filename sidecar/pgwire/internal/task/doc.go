// Package task lets the code that serves a SQL client be written as if it could block, although it runs on an event
// loop. A Coroutine is the stack, a Task is one client's ways to wait, and a Runner owns the goroutines for what cannot
// run on the loop.
//
// A method that waits lets the loop run, so the client and its sessions may change meanwhile.
package task
