package evloop

import (
	"errors"
	"os"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// parker waits for a poller's events in the runtime's netpoller.
//
// The runtime watches a descriptor until it is closed, and would wake a thread for each event of a busy loop. So it
// gets a second epoll instance, which passes on the poller's readiness only while the loop parks. Adding and removing
// the poller there would walk all of its descriptors; changing its mask does not.
type parker struct {
	poller *poller
	fd     int
	file   *os.File // owns fd
	raw    syscall.RawConn

	enabled  bool
	deadline time.Time

	// The callback of raw.Read and its results. They are fields so that a wait allocates nothing.
	attempt  func(uintptr) bool
	attempts int
	events   int
	err      error
}

func newParker(p *poller) (*parker, error) {
	fd, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, sysError("epoll_create1", err)
	}
	if err := unix.SetNonblock(fd, true); err != nil { // os.NewFile gives no other descriptor to the netpoller
		closeDescriptor(fd)
		return nil, sysError("fcntl", err)
	}
	k := &parker{poller: p, fd: fd, file: os.NewFile(uintptr(fd), "epoll")}
	k.attempt = k.poll
	k.raw, err = k.file.SyscallConn()
	// SetReadDeadline fails if the netpoller has refused the descriptor.
	err = errors.Join(err, k.file.SetReadDeadline(time.Time{}), k.control(unix.EPOLL_CTL_ADD, 0))
	if err != nil {
		k.close()
		return nil, err
	}
	return k, nil
}

func (k *parker) close() { _ = k.file.Close() } // nothing was written

// park waits until there are events, or for the deadline if that is not zero. slept says that other goroutines have had
// the processor meanwhile.
func (k *parker) park(deadline time.Time) (events int, slept bool, err error) {
	if err := k.enable(true); err != nil {
		return 0, false, err
	}
	if !deadline.Equal(k.deadline) {
		if err := k.file.SetReadDeadline(deadline); err != nil {
			return 0, false, err
		}
		k.deadline = deadline
	}
	k.attempts = 0
	err = k.raw.Read(k.attempt)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return 0, k.attempts > 0, nil
	}
	if err != nil {
		return 0, false, err
	}
	return k.events, k.attempts > 1, k.err
}

func (k *parker) poll(uintptr) (done bool) {
	k.attempts++
	k.events, k.err = k.poller.poll()
	return k.events > 0 || k.err != nil
}

// enable says whether the poller's events reach the runtime.
func (k *parker) enable(on bool) error {
	if on == k.enabled {
		return nil
	}
	k.enabled = on
	if on {
		return k.control(unix.EPOLL_CTL_MOD, unix.EPOLLIN)
	}
	return k.control(unix.EPOLL_CTL_MOD, 0)
}

func (k *parker) control(op int, events uint32) error {
	if err := unix.EpollCtl(k.fd, op, k.poller.fd, &unix.EpollEvent{Events: events}); err != nil {
		return sysError("epoll_ctl", err)
	}
	return nil
}

// processTime returns the processor time that all threads have used. The call is raw, since any other wakes the
// runtime's monitor thread.
func processTime() time.Duration {
	var used unix.Timespec
	// It cannot fail for this clock.
	_, _, _ = syscall.RawSyscall(unix.SYS_CLOCK_GETTIME, unix.CLOCK_PROCESS_CPUTIME_ID, uintptr(unsafe.Pointer(&used)), 0)
	return time.Duration(used.Nano())
}
