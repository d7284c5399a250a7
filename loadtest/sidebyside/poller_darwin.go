package main

import (
	"syscall"
	"time"
)

// poller waits for input on many sockets.
type poller struct {
	fd      int
	indexes map[uint64]int // by descriptor
	events  [clients]syscall.Kevent_t
}

func newPoller() (*poller, error) {
	fd, err := syscall.Kqueue()
	return &poller{fd: fd, indexes: map[uint64]int{}}, err
}

// add watches a socket, which wait reports by the given index.
func (p *poller) add(fd, index int) error {
	p.indexes[uint64(fd)] = index
	change := syscall.Kevent_t{Ident: uint64(fd), Filter: syscall.EVFILT_READ, Flags: syscall.EV_ADD}
	_, err := syscall.Kevent(p.fd, []syscall.Kevent_t{change}, nil, nil)
	return err
}

// wait appends the indexes of the sockets that have input. It appends none if the limit has passed.
func (p *poller) wait(ready []int, limit time.Duration) ([]int, error) {
	timeout := syscall.NsecToTimespec(limit.Nanoseconds())
	n, err := syscall.Kevent(p.fd, nil, p.events[:], &timeout)
	for _, event := range p.events[:max(n, 0)] {
		ready = append(ready, p.indexes[event.Ident])
	}
	return ready, err
}
