// Laid over package time by proofclock_test.go, since Go asks no C library for the time: the wall clock is ahead by the seconds in the file $RINGSIDE_CLOCK.

package time

import (
	"sync/atomic"
	"syscall"
	"unsafe"
)

var ahead = func() *atomic.Int64 {
	path, _ := syscall.Getenv("RINGSIDE_CLOCK")
	fd, err := syscall.Open(path, syscall.O_RDONLY, 0)
	if err != nil {
		return new(atomic.Int64)
	}
	defer syscall.Close(fd)
	mapped, err := syscall.Mmap(fd, 0, 8, syscall.PROT_READ, syscall.MAP_SHARED)
	if err != nil {
		panic(err)
	}
	return (*atomic.Int64)(unsafe.Pointer(&mapped[0]))
}()
