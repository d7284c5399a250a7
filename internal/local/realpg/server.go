package realpg

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"ringside/internal/display"
	"ringside/internal/local/childproc"
)

const (
	startLimit = time.Minute      // for a server to accept connections, crash recovery included, unless the context ends before
	stopGrace  = 10 * time.Second // between the request to end and SIGKILL
)

// Options of a server. The zero value is a server on a free port, in a temporary directory.
type Options struct {
	Port int       // 0: a free one
	Dir  string    // data directory, created when missing and kept; "": a temporary one, removed by Stop
	Log  io.Writer // what the server prints; nil: only kept for error messages
	// Settings are server parameters that override ours (see arguments). Durable by default: a test that kills the process but not
	// the machine may switch fsync off and keeps every acknowledged commit.
	Settings map[string]string
	// Namespace is the network that the server runs in, and in which its DSNs lead to it; nil: the machine's.
	Namespace *childproc.Namespace
}

// Server is one PostgreSQL server, or the place of one that is down. Its methods may be called from any goroutine.
type Server struct {
	bin      string
	account  account
	port     int
	dir      string
	root     string // temporary directory above dir, ours to remove; "" when the caller named dir
	settings map[string]string
	log      io.Writer
	attached bool // another process runs it

	namespace *childproc.Namespace

	databases atomic.Int64 // numbers the databases made by Database

	mu      sync.Mutex // guards the following, and makes the methods that start or end the server exclusive
	proc    *childproc.Process
	removed bool // Stop has removed the data
}

// Start starts a PostgreSQL server and returns when it accepts connections and its database app exists. The context bounds the
// start only; Stop ends the server.
func Start(ctx context.Context, o Options) (*Server, error) {
	s := &Server{settings: maps.Clone(o.Settings), log: o.Log, namespace: o.Namespace}
	err := s.create(ctx, o)
	if err != nil {
		return nil, errors.Join(err, s.Stop())
	}
	return s, nil
}

func (s *Server) create(ctx context.Context, o Options) (err error) {
	if s.account, err = serverAccount(); err != nil {
		return err
	}
	if s.bin, err = binaries(ctx, s.account); err != nil {
		return err
	}
	if s.dir, err = filepath.Abs(o.Dir); err != nil {
		return err
	}
	if o.Dir == "" {
		if s.root, err = s.account.temp(); err != nil {
			return err
		}
		s.dir = filepath.Join(s.root, "data")
	}
	if err := prepare(ctx, s.bin, s.dir, s.account, s.settings["fsync"] != "off"); err != nil {
		return fmt.Errorf("data directory %s: %w", s.dir, err)
	}
	if err := s.startOnSomePort(ctx, o.Port); err != nil {
		return err
	}
	return s.createApp(ctx)
}

// startDerived starts a server of the same installation as s, on the temporary data directory that create makes.
func (s *Server) startDerived(ctx context.Context, settings map[string]string, create func(dir string) error) (
	*Server, error,
) {
	root, err := s.account.temp()
	if err != nil {
		return nil, err
	}
	derived := &Server{bin: s.bin, account: s.account, settings: settings, root: root, dir: filepath.Join(root, "data")}
	if err = s.account.own(root); err == nil {
		err = create(derived.dir)
	}
	if err == nil {
		err = derived.startOnSomePort(ctx, 0)
	}
	if err != nil {
		return nil, fmt.Errorf("a copy of the PostgreSQL on port %d: %w", s.port, errors.Join(err, derived.Stop()))
	}
	return derived, nil
}

func (s *Server) startOnSomePort(ctx context.Context, wanted int) error {
	return childproc.OnSomePort(ctx, wanted, func(port int) error {
		s.port = port
		return s.start(ctx)
	})
}

// Port is the TCP port, the same for the life of the Server.
func (s *Server) Port() int { return s.port }

// DSN leads to the database app as the role ringside.
func (s *Server) DSN() string { return s.dsn("ringside", "app") }

// AdminDSN leads to the database postgres as the superuser postgres.
func (s *Server) AdminDSN() string { return s.dsn("postgres", "postgres") }

func (s *Server) dsn(role, database string) string {
	return fmt.Sprintf("postgres://%s@127.0.0.1:%d/%s?sslmode=disable", role, s.port, database)
}

// PID is the process id of the postmaster; after a Restart it is another one.
func (s *Server) PID() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.proc.PID()
}

// Done is closed when the present postmaster has ended, wanted or not.
func (s *Server) Done() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.proc.Done()
}

// Kill ends the postmaster and all its children with SIGKILL, as a crash would, and waits until they are gone. Its address and
// data are kept for Restart.
func (s *Server) Kill() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.proc.KillTree()
}

// Stop ends the server: sessions are cut, transactions rolled back, data written. It is killed if that takes too long. A
// temporary data directory is removed. It is idempotent.
func (s *Server) Stop() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	err := s.shutDown()
	if s.root != "" && !s.removed {
		s.removed = true
		err = errors.Join(err, os.RemoveAll(s.root))
	}
	return err
}

// Restart ends the server gently if it runs and starts it on the same port with the same data. After a Kill it recovers from the
// write-ahead log first.
func (s *Server) Restart(ctx context.Context) error {
	s.mu.Lock()
	err := s.shutDown()
	if s.removed {
		err = errors.Join(err, errors.New("this PostgreSQL was stopped and its temporary data removed; Kill keeps it, and so does Options.Dir"))
	}
	s.mu.Unlock()
	if err != nil {
		return err
	}
	return s.start(ctx)
}

// Pause makes the postmaster and all its sessions stand still, their connections open (SIGSTOP). It returns when they have stopped.
func (s *Server) Pause() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.proc.PauseTree()
}

// Resume continues a paused server.
func (s *Server) Resume() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.proc.ResumeTree()
}

func (s *Server) running() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.attached || s.proc.Running()
}

// shutDown is called with mu held.
func (s *Server) shutDown() error {
	if s.proc == nil || !s.proc.Running() {
		return nil
	}
	if err := s.proc.ResumeTree(); err != nil { // a paused server hears no request
		return err
	}
	if err := s.proc.Signal(syscall.SIGINT); err != nil { // "fast" shutdown
		return err
	}
	if s.proc.EndsWithin(stopGrace) {
		return nil
	}
	return s.proc.KillTree()
}

func (s *Server) start(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	proc, err := childproc.Start(childproc.Options{
		Path: filepath.Join(s.bin, "postgres"), Args: s.arguments(), Dir: s.dir, Env: environment(), Log: s.log,
		Credential: s.account.credential, Namespace: s.namespace,
		// "Immediate" shutdown: the postmaster takes its sessions and its shared memory with it.
		DeathSignal: syscall.SIGQUIT,
	})
	if err != nil {
		return err
	}
	s.proc = proc
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	if err := childproc.AwaitReady(ctx, proc, askEvery, func() error { return ask(s.dir, proc.PID()) }); err != nil {
		return fmt.Errorf("PostgreSQL on 127.0.0.1:%d: %w", s.port, errors.Join(err, proc.KillTree()))
	}
	return nil
}

// Programs is the folder of PostgreSQL's programs, psql among them.
func (s *Server) Programs() string { return s.bin }

// program returns the path of a program of the server's own version.
func (s *Server) program(name string) (string, error) {
	postgres, err := filepath.EvalSymlinks(filepath.Join(s.bin, "postgres")) // in PATH may be a link to it alone
	if err != nil {
		return "", err
	}
	path := filepath.Join(filepath.Dir(postgres), name)
	if _, err := os.Stat(path); err != nil {
		return "", fmt.Errorf("PostgreSQL's %s is not installed beside its server: %w", name, err)
	}
	return path, nil
}

// Command is how a shell starts this server by hand once it has ended, with the same data and settings, as the user that owns the data. Nothing here
// hears of a server that was started so.
func (s *Server) Command() string {
	var words []string
	if s.account.credential != nil { // we are root
		words = append(words, "runuser", "-u", "postgres", "--")
	}
	words = append(words, filepath.Join(s.bin, "postgres"))
	return display.ShellLine(append(words, s.arguments()...)...)
}

// arguments are ours, then the caller's, which win. Enough replication slots and senders for a shard's change stream and moves.
func (s *Server) arguments() []string {
	settings := map[string]string{
		"listen_addresses":        "127.0.0.1",
		"port":                    strconv.Itoa(s.port),
		"unix_socket_directories": "", // their paths may be too long, and nobody needs them
		"wal_level":               "logical",
		"max_connections":         "200",
		"max_replication_slots":   "32",
		"max_wal_senders":         "32",
		"log_timezone":            "UTC",
		"timezone":                "UTC",
	}
	maps.Copy(settings, s.settings)
	args := []string{"-D", s.dir}
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		args = append(args, "-c", name+"="+settings[name])
	}
	return args
}
