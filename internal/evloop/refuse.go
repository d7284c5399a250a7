package evloop

import "golang.org/x/sys/unix"

// Refuse sends a short message and closes the connection, unless it has been adopted or closed. It does not wait, so
// the descriptor is free on return; a peer that is still sending may get a reset instead of the message. Any goroutine.
func (a *Accepted) Refuse(message []byte) {
	if fd, ok := a.take(); ok {
		_, _ = unix.Write(fd, message) // a new socket's buffer has room, and a peer that has gone needs no message
		closeDescriptor(fd)
	}
}
