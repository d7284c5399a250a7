package main

import (
	"syscall"
	"time"
)

// poller waits for input on many sockets.
type poller struct {
	fd     int
	events [clients]syscall.EpollEvent
}

func newPoller() (*poller, error) {
	fd, err := syscall.EpollCreate1(syscall.EPOLL_CLOEXEC)
	return &poller{fd: fd}, err
}

// add watches a socket, which wait reports by the given index.
func (p *poller) add(fd, index int) error {
	event := syscall.EpollEvent{Events: syscall.EPOLLIN, Fd: int32(index)}
	return syscall.EpollCtl(p.fd, syscall.EPOLL_CTL_ADD, fd, &event)
}

// wait appends the indexes of the sockets that have input. It appends none if the limit has passed.
func (p *poller) wait(ready []int, limit time.Duration) ([]int, error) {
	n, err := syscall.EpollWait(p.fd, p.events[:], int(limit.Milliseconds()))
	for _, event := range p.events[:max(n, 0)] {
		ready = append(ready, int(event.Fd))
	}
	return ready, err
}
