package evloop

import (
	"errors"
	"syscall"
)

// HasInput reports whether a read of a non-blocking socket would return data, its end or an error. It takes nothing.
// Any goroutine.
func HasInput(fd uintptr) bool {
	var first [1]byte
	_, _, err := syscall.Recvfrom(int(fd), first[:], syscall.MSG_PEEK)
	return !errors.Is(err, syscall.EAGAIN)
}
