package evloop

import (
	"syscall"
	"unsafe"
)

// HasInput reports whether a read of a non-blocking socket would return data, its end or an error. It takes nothing.
// Any goroutine.
//
// A quiet loop may call it for each request. So the call is raw: any other wakes the runtime's monitor thread.
func HasInput(fd uintptr) bool {
	var first [1]byte
	_, _, errno := syscall.RawSyscall6(syscall.SYS_RECVFROM, fd, uintptr(unsafe.Pointer(&first)), 1,
		syscall.MSG_PEEK, 0, 0)
	return errno != syscall.EAGAIN
}
