package twemproxy

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"ringside/internal/local/childproc"
)

// Server is one nutcracker process.
type Server struct {
	*childproc.Process
	Addr string // host:port
	File string // its configuration
	// Settings lists what affects the proxy's speed, for reports.
	Settings string
}

// ErrNotInstalled says that there is no such program here.
var ErrNotInstalled = errors.New("twemproxy is not installed (Debian: apt-get install nutcracker; Homebrew: twemproxy)")

const (
	startLimit = 20 * time.Second
	askLimit   = 2 * time.Second
)

// Start starts a proxy and returns when it answers. The caller must stop it.
func Start(ctx context.Context, o Options) (_ *Server, err error) {
	program, found := childproc.Find("nutcracker", "/usr/sbin/nutcracker") // a user's PATH may lack Debian's folder
	if !found {
		return nil, ErrNotInstalled
	}
	var ports [2]int
	for i := range ports {
		if ports[i], err = childproc.FreePort(); err != nil {
			return nil, err
		}
	}
	addr := net.JoinHostPort("127.0.0.1", strconv.Itoa(ports[0]))
	name := filepath.Join(o.Dir, fmt.Sprintf("nutcracker%d", ports[0]))
	if err := os.WriteFile(name+".yml", []byte(o.config(addr)), 0o600); err != nil {
		return nil, err
	}
	proc, err := childproc.Start(childproc.Options{Path: program, Args: append(o.tuning(),
		"-c", name+".yml", "-a", "127.0.0.1", "-s", strconv.Itoa(ports[1]), "-o", "/dev/stderr", "-p", name+".pid",
	)})
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	if err := childproc.AwaitReady(ctx, proc, 20*time.Millisecond, func() error { return ask(addr) }); err != nil {
		return nil, fmt.Errorf("twemproxy: %w", errors.Join(err, proc.Kill()))
	}
	return &Server{Process: proc, Addr: addr, File: name + ".yml", Settings: o.settings()}, nil
}

// ask wants any reply that is no error.
func ask(addr string) error {
	c, err := net.DialTimeout("tcp", addr, askLimit)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(askLimit)); err != nil {
		return err
	}
	if _, err := c.Write([]byte("*2\r\n$3\r\nGET\r\n$3\r\nkey\r\n")); err != nil {
		return err
	}
	var reply [64]byte
	n, err := c.Read(reply[:])
	if err == nil && reply[0] != '$' {
		err = fmt.Errorf("it answers %q", reply[:n])
	}
	return err
}
