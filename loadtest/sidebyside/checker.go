package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/netip"
	"syscall"
	"time"

	"ringside/resp"
)

// exchange is one or more requests, and the replies that they must get.
type exchange struct {
	request, reply []byte
	count          int // of the requests
}

func (e *exchange) add(more exchange) {
	e.request, e.reply = append(e.request, more.request...), append(e.reply, more.reply...)
	e.count += more.count
}

func getOf(key, value string) exchange {
	return exchange{resp.AppendCommandString(nil, "GET", key), resp.AppendBulk(nil, value), 1}
}

func setOf(key, value string) exchange {
	return exchange{resp.AppendCommandString(nil, "SET", key, value), []byte("+OK\r\n"), 1}
}

// script adds a client's next requests to an empty batch. A client that gets none has finished.
type script func(client int, batch *exchange)

// atRandom sends pipelines of random choices until the time has passed. Each client sends at least one.
func atRandom(choices []exchange, pipeline int, length time.Duration) script {
	end, batches := time.Now().Add(length), 0
	return func(_ int, batch *exchange) {
		if batches++; batches > clients && time.Until(end) <= 0 {
			return
		}
		for range pipeline {
			batch.add(choices[rand.N(len(choices))])
		}
	}
}

// eachOnce sends the exchanges 0 to n-1, in pipelines.
func eachOnce(n int, nth func(int) exchange) script {
	const pipeline = 16
	next := 0
	return func(_ int, batch *exchange) {
		for ; next < n && batch.count < pipeline; next++ {
			batch.add(nth(next))
		}
	}
}

// checker is a load generator that compares every byte of every reply, which redis-benchmark does not. All its clients
// share one thread, and a batch costs one write and one read. Package net would add a read that finds nothing, and
// threads that take the server's processor.
type checker struct {
	addr    string
	poller  *poller
	clients []checkedClient
	in      []byte
}

type checkedClient struct {
	fd    int
	batch exchange
	owed  []byte // the rest of batch.reply
}

// replyLimit bounds the wait for a reply.
const replyLimit = 30 * time.Second

// dialChecker connects the clients to an IPv4 address. The caller must close the checker.
func dialChecker(addr string) (*checker, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	c := &checker{addr: addr, in: make([]byte, 64<<10)}
	if c.poller, err = newPoller(); err != nil {
		return nil, err
	}
	for range clients {
		if err := c.connect(&syscall.SockaddrInet4{Addr: to.Addr().As4(), Port: int(to.Port())}); err != nil {
			c.close()
			return nil, fmt.Errorf("connecting to %s: %w", addr, err)
		}
	}
	return c, nil
}

func (c *checker) connect(to syscall.Sockaddr) error {
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return err
	}
	syscall.CloseOnExec(fd)
	c.clients = append(c.clients, checkedClient{fd: fd})
	limit := syscall.NsecToTimeval(replyLimit.Nanoseconds())
	return errors.Join(
		syscall.Connect(fd, to),
		syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_NODELAY, 1),
		syscall.SetsockoptTimeval(fd, syscall.SOL_SOCKET, syscall.SO_SNDTIMEO, &limit),
		c.poller.add(fd, len(c.clients)-1),
	)
}

func (c *checker) close() {
	for _, client := range c.clients {
		_ = syscall.Close(client.fd) // nothing is on its way any more
	}
	_ = syscall.Close(c.poller.fd)
}

// run follows the script until all clients have finished, and returns the number of requests. After an error the
// checker can only be closed.
func (c *checker) run(ctx context.Context, next script) (requests int, err error) {
	busy := 0
	send := func(i int) error {
		client := &c.clients[i]
		client.batch = exchange{request: client.batch.request[:0], reply: client.batch.reply[:0]}
		if next(i, &client.batch); client.batch.count == 0 {
			return nil
		}
		busy, requests, client.owed = busy+1, requests+client.batch.count, client.batch.reply
		return client.write()
	}
	for i := range c.clients {
		if err := send(i); err != nil {
			return 0, fmt.Errorf("%s: %w", c.addr, err)
		}
	}
	var ready []int
	for busy > 0 && ctx.Err() == nil {
		switch ready, err = c.poller.wait(ready[:0], replyLimit); {
		case err == syscall.EINTR:
		case err != nil:
			return 0, err
		case len(ready) == 0:
			return 0, fmt.Errorf("%s has not replied for %v", c.addr, replyLimit)
		}
		for _, i := range ready {
			err := c.clients[i].read(c.in)
			if err == nil && len(c.clients[i].owed) == 0 {
				busy--
				err = send(i)
			}
			if err != nil {
				return 0, fmt.Errorf("%s: %w", c.addr, err)
			}
		}
	}
	return requests, ctx.Err()
}

func (c *checkedClient) write() error {
	for rest := c.batch.request; len(rest) > 0; {
		n, err := syscall.Write(c.fd, rest)
		if err != nil && err != syscall.EINTR {
			return err
		}
		rest = rest[max(n, 0):]
	}
	return nil
}

// read takes the input that the poller has reported.
func (c *checkedClient) read(in []byte) error {
	n, err := syscall.Read(c.fd, in)
	switch {
	case err != nil:
		return err
	case n == 0:
		return io.ErrUnexpectedEOF
	case !bytes.HasPrefix(c.owed, in[:n]):
		at := 0
		for at < len(c.owed) && in[at] == c.owed[at] {
			at++
		}
		return fmt.Errorf("the replies to %.60q go on with %.80q, expected was %.80q",
			c.batch.request, in[at:n], c.owed[at:])
	}
	c.owed = c.owed[n:]
	return nil
}

// runOnce follows a script on connections of its own.
func runOnce(ctx context.Context, addr string, next script) (requests int, err error) {
	c, err := dialChecker(addr)
	if err != nil {
		return 0, err
	}
	defer c.close()
	return c.run(ctx, next)
}

// sendAll sends each of the exchanges once.
func sendAll(ctx context.Context, addr string, list []exchange) error {
	_, err := runOnce(ctx, addr, eachOnce(len(list), func(i int) exchange { return list[i] }))
	return err
}
