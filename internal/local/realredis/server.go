package realredis

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strconv"
	"sync"
	"syscall"
	"time"

	"ringside/internal/display"
	"ringside/internal/local/childproc"
)

const (
	startLimit = 20 * time.Second // for a server to answer, unless the context ends before
	stopGrace  = 5 * time.Second  // between SIGTERM and SIGKILL
)

// Options of a server. The zero value is a server on a free port, in a temporary directory.
type Options struct {
	Port int       // 0: a free one
	Dir  string    // working directory; "": a temporary one, removed by Stop
	Args []string  // more arguments of redis-server, which override ours, such as "--maxmemory", "10mb"
	Log  io.Writer // what the server prints; nil: only kept for error messages
	// Namespace is the network that the server runs in, and in which Addr leads to it; nil: the machine's.
	Namespace *childproc.Namespace
}

// Server is one redis-server process, or the place of one that is down. Its methods may be called from any goroutine.
type Server struct {
	path string
	port int
	args []string
	log  io.Writer
	temp bool // dir is ours to remove

	namespace *childproc.Namespace

	mu   sync.Mutex // guards proc, and makes the methods that start or end it exclusive
	dir  string
	proc *childproc.Process
}

// Start starts a redis-server and returns when it answers. The context bounds the start only; Stop ends the server.
func Start(ctx context.Context, o Options) (*Server, error) {
	path, err := program()
	if err != nil {
		return nil, err
	}
	s := &Server{path: path, dir: o.Dir, args: o.Args, log: o.Log, temp: o.Dir == "", namespace: o.Namespace}
	err = childproc.OnSomePort(ctx, o.Port, func(port int) error {
		s.port = port
		return s.start(ctx)
	})
	if err != nil {
		return nil, errors.Join(err, s.Stop())
	}
	return s, nil
}

// programVariable names the server's program in place of redis-server: another version of it, or valkey-server.
const programVariable = "RINGSIDE_REDIS_SERVER"

// ErrNotInstalled means that redis-server is not in PATH.
var ErrNotInstalled = errors.New("redis-server is not installed")

// Installed says why Start would find no program.
func Installed() error {
	_, err := program()
	return err
}

// program returns the path of the server's program.
func program() (string, error) {
	if name := os.Getenv(programVariable); name != "" {
		path, err := exec.LookPath(name)
		if err != nil {
			return "", fmt.Errorf("%s does not name a program: %w", programVariable, err)
		}
		return path, nil
	}
	path, err := exec.LookPath("redis-server")
	if err != nil {
		return "", fmt.Errorf("%w (run scripts/setup): %w", ErrNotInstalled, err)
	}
	return path, nil
}

// Addr is host:port.
func (s *Server) Addr() string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(s.port)) }

// Port is the TCP port, the same for the life of the Server.
func (s *Server) Port() int { return s.port }

// PID is the process id; after a Restart it is another one.
func (s *Server) PID() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.proc.PID()
}

// Done is closed when the present process has ended, wanted or not.
func (s *Server) Done() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.proc.Done()
}

// Kill ends the server with SIGKILL and waits. Its address and directory are kept for Restart.
func (s *Server) Kill() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.proc.Kill()
}

// Stop ends the server gently, then firmly, and removes its temporary directory. It is idempotent.
func (s *Server) Stop() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var err error
	if s.proc != nil {
		err = s.proc.Stop(syscall.SIGTERM, stopGrace)
	}
	if s.temp && s.dir != "" {
		err = errors.Join(err, os.RemoveAll(s.dir))
		s.dir = ""
	}
	return err
}

// Restart ends the server if it runs and starts it on the same port, with the same arguments, in the same directory (an empty
// one after a Stop that removed it).
func (s *Server) Restart(ctx context.Context) error {
	s.mu.Lock()
	err := s.proc.Stop(syscall.SIGTERM, stopGrace)
	s.mu.Unlock()
	if err != nil {
		return err
	}
	return s.start(ctx)
}

// Pause makes the server stand still, its connections open (SIGSTOP). It returns when the process has stopped.
func (s *Server) Pause() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.proc.Pause()
}

// Resume continues a paused server.
func (s *Server) Resume() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.proc.Resume()
}

func (s *Server) start(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.dir == "" {
		dir, err := os.MkdirTemp("", "ringside-redis-")
		if err != nil {
			return err
		}
		s.dir = dir
	} else if err := os.MkdirAll(s.dir, 0o755); err != nil {
		return err
	}
	proc, err := childproc.Start(childproc.Options{
		Path: s.path, Args: s.arguments(), Dir: s.dir, Log: s.log, Namespace: s.namespace,
	})
	if err != nil {
		return err
	}
	s.proc = proc
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	answers := func() error { return ask(ctx, s.namespace, s.Addr(), proc.PID()) }
	if err := childproc.AwaitReady(ctx, proc, askEvery, answers); err != nil {
		return fmt.Errorf("redis-server on %s: %w", s.Addr(), errors.Join(err, proc.Kill()))
	}
	return nil
}

// Command is how a shell starts this server by hand once it has ended, with the same port and arguments.
func (s *Server) Command() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return display.ShellLine(append([]string{s.path}, s.arguments()...)...)
}

// arguments are ours, then the caller's, which win. It is called with mu held.
func (s *Server) arguments() []string {
	return append([]string{
		"--port", strconv.Itoa(s.port), "--bind", "127.0.0.1", "--dir", s.dir,
		"--save", "", "--appendonly", "no", "--daemonize", "no",
	}, s.args...)
}
