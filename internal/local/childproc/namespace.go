package childproc

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"runtime"
)

// A Namespace is a Linux network namespace with its own /etc/resolv.conf. It has no name: only a descriptor of this
// process, and the children and sockets in it, keep it alive. So the kernel removes it, with its links and firewall
// rules, however this process ends. Its methods may be called from any goroutine.
type Namespace struct {
	file       *os.File
	resolvConf string
}

// NewNamespace makes a namespace whose only link, loopback, is down. Its children read the file resolvConf in place of
// /etc/resolv.conf. The error is errors.ErrUnsupported on other systems, and fs.ErrPermission without root's rights.
func NewNamespace(resolvConf string) (*Namespace, error) {
	n := &Namespace{resolvConf: resolvConf}
	if err := onDisposableThread(n.create); err != nil {
		return nil, fmt.Errorf("make a network namespace: %w", err)
	}
	return n, nil
}

// Path names the namespace to other programs, such as ip.
func (n *Namespace) Path() string { return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), n.file.Fd()) }

// Close lets the kernel remove the namespace once its children and sockets are gone.
func (n *Namespace) Close() error { return n.file.Close() }

// Do calls f on a thread inside the namespace. The sockets and programs that f opens belong to the namespace. Those of
// the goroutines that f starts do not.
func (n *Namespace) Do(f func() error) error {
	return onDisposableThread(func() error {
		if err := n.enter(); err != nil {
			return err
		}
		return f()
	})
}

// DialContext connects from inside the namespace, or from the machine's own if n is nil. It takes only an IP address
// and a port, since Go would look a name up on other goroutines, which are outside the namespace.
func (n *Namespace) DialContext(ctx context.Context, network, addr string) (conn net.Conn, err error) {
	if _, err := netip.ParseAddrPort(addr); err != nil {
		return nil, err
	}
	var d net.Dialer
	if n == nil {
		return d.DialContext(ctx, network, addr)
	}
	err = n.Do(func() (err error) {
		conn, err = d.DialContext(ctx, network, addr)
		return err
	})
	return conn, err
}

// onDisposableThread calls f on a thread that runs no other goroutine afterwards.
func onDisposableThread(f func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // the runtime retires a thread whose goroutine ends with the lock
		done <- f()
	}()
	return <-done
}
