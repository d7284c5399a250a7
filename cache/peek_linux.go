package cache

import (
	"syscall"
	"unsafe"
)

// hasInput reports whether a read of a non-blocking socket would return data, its end or an error. It takes nothing.
//
// Event loops call it for each hit of a quiet sidecar. So the call is raw: any other wakes the runtime's monitor
// thread, which costs more than the hit's lookup.
func hasInput(fd uintptr) bool {
	var first [1]byte
	_, _, errno := syscall.RawSyscall6(syscall.SYS_RECVFROM, fd, uintptr(unsafe.Pointer(&first)), 1,
		syscall.MSG_PEEK, 0, 0)
	return errno != syscall.EAGAIN
}
