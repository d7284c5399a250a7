package realpgbouncer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"ringside/internal/local/childproc"
)

const (
	startLimit = time.Minute
	stopGrace  = 5 * time.Second
)

// Mode is PgBouncer's pool_mode.
type Mode string

const (
	// Transaction gives a client a server connection for one transaction at a time.
	Transaction Mode = "transaction"
	// Session gives a client a server connection until it disconnects.
	Session Mode = "session"
)

// Options are the settings that differ from PgBouncer's defaults.
type Options struct {
	Mode       Mode // default Transaction
	PoolSize   int  // server connections per database and role; default 20
	MaxClients int  // default 100

	Settings []string // further lines of the section [pgbouncer], such as "log_stats = 0"
}

// Pooler is a running PgBouncer.
type Pooler struct {
	proc    *childproc.Process
	dir     string
	dsn     url.URL
	version string
}

// Start is New for a test, at whose end the pooler stops.
func Start(t childproc.TB, serverDSN string, o Options) *Pooler {
	t.Helper()
	p, err := New(serverDSN, o)
	if err != nil {
		t.Fatalf("%v", err)
	}
	t.Cleanup(func() {
		if err := p.Stop(); err != nil {
			t.Errorf("stop PgBouncer: %v", err)
		}
	})
	return p
}

// New starts a pooler for the server and the role of serverDSN, which must be a URI with a port. It returns when the
// pooler listens.
func New(serverDSN string, o Options) (*Pooler, error) {
	server, err := url.Parse(serverDSN)
	if err != nil {
		return nil, err
	}
	p := &Pooler{dsn: *server}
	if p.dir, err = os.MkdirTemp("/tmp", "ringside-pgbouncer-"); err != nil { // TMPDIR may be private to root
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), startLimit)
	defer cancel()
	err = childproc.OnSomePort(ctx, 0, func(port int) error { return p.start(ctx, server, port, o) })
	if err != nil {
		return nil, errors.Join(err, p.Stop())
	}
	return p, nil
}

// DSN is the server's DSN with the pooler's address.
func (p *Pooler) DSN() string { return p.dsn.String() }

// PID is the process id.
func (p *Pooler) PID() int { return p.proc.PID() }

// Version is what the pooler has called itself at its start, such as "PgBouncer 1.18.0".
func (p *Pooler) Version() string { return p.version }

// Stop ends the pooler at once, with all its connections. It may be called more than once.
func (p *Pooler) Stop() error {
	var err error
	if p.proc != nil {
		err = p.proc.Stop(syscall.SIGKILL, stopGrace)
	}
	return errors.Join(err, os.RemoveAll(p.dir))
}

func (p *Pooler) start(ctx context.Context, server *url.URL, port int, o Options) error {
	program, found := childproc.Find("pgbouncer", "/usr/sbin/pgbouncer")
	if !found {
		return errors.New("PgBouncer is not installed: run scripts/setup pooler")
	}
	credential, err := account()
	if err != nil {
		return err
	}
	p.dsn.Host = net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
	ini, err := p.writeFiles(server, port, o)
	if err != nil {
		return err
	}
	p.proc, err = childproc.Start(childproc.Options{
		Path: program, Args: []string{ini}, Dir: p.dir, Credential: credential,
	})
	if err != nil {
		return err
	}
	err = childproc.AwaitReady(ctx, p.proc, 5*time.Millisecond, func() error {
		_, rest, up := strings.Cut(p.proc.Output(), "process up: ")
		if !up {
			return errors.New("it does not listen yet")
		}
		p.version, _, _ = strings.Cut(rest, ",")
		return nil
	})
	if err != nil {
		return fmt.Errorf("PgBouncer: %w", errors.Join(err, p.proc.Kill()))
	}
	return nil
}

// writeFiles writes the configuration, and returns the path of its main file.
func (p *Pooler) writeFiles(server *url.URL, port int, o Options) (string, error) {
	ini, users := filepath.Join(p.dir, "pgbouncer.ini"), filepath.Join(p.dir, "users.txt")
	password, _ := server.User.Password()
	text := fmt.Sprintf(`[databases]
* = host=%s port=%s
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = %d
unix_socket_dir =
auth_type = trust
auth_file = %s
admin_users = %s
pool_mode = %s
default_pool_size = %d
max_client_conn = %d
%s
`, server.Hostname(), server.Port(), port, users, server.User.Username(),
		cmp.Or(o.Mode, Transaction), cmp.Or(o.PoolSize, 20), cmp.Or(o.MaxClients, 100),
		strings.Join(o.Settings, "\n"))
	return ini, errors.Join(
		os.Chmod(p.dir, 0o755),
		os.WriteFile(ini, []byte(text), 0o644),
		os.WriteFile(users, fmt.Appendf(nil, "%q %q\n", server.User.Username(), password), 0o644))
}

// account returns the user postgres if this process is root's, as which PgBouncer does not run. Otherwise it is nil.
func account() (*syscall.Credential, error) {
	if os.Geteuid() != 0 {
		return nil, nil
	}
	u, err := user.Lookup("postgres")
	if err != nil {
		return nil, fmt.Errorf("PgBouncer does not run as root (run scripts/setup pooler): %w", err)
	}
	uid, uidErr := strconv.ParseUint(u.Uid, 10, 32)
	gid, gidErr := strconv.ParseUint(u.Gid, 10, 32)
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, errors.Join(uidErr, gidErr)
}
