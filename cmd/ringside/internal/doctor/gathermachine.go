package doctor

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"ringside/cmd/ringside/internal/adminclient"
	"ringside/internal/deployment"
	"ringside/sidecar/config"
)

// adminTimeout bounds the question to the process that has the admin address.
const adminTimeout = 3 * time.Second

// machine is what this machine says of the sidecar's addresses and files.
type machine struct {
	listeners  []listener
	running    bool  // this very sidecar answers at the admin address
	dataDirErr error // why data_dir cannot be written
	uid        int
	record     record // only of a sidecar that runs
}

// listener is one of the sidecar's addresses.
type listener struct {
	entry, addr string
	err         error // why the sidecar could not listen there
}

func gatherMachine(ctx context.Context, cfg *config.Config) machine {
	m := machine{uid: os.Geteuid(), dataDirErr: mayCreate(cfg.DataDir)}
	m.listeners = []listener{
		{"redis", cfg.Redis.Listen, tryListening(ctx, cfg.Redis.Listen, false)},
		{"admin", cfg.Admin.Listen, tryListening(ctx, cfg.Admin.Listen, false)},
		{"gossip", cfg.Gossip.Listen, tryListening(ctx, cfg.Gossip.Listen, true)},
	}
	if p := cfg.Postgres; p != nil {
		m.listeners = append(m.listeners, listener{"postgres", p.Listen, tryListening(ctx, p.Listen, false)})
	}
	m.running = errors.Is(m.listeners[1].err, syscall.EADDRINUSE) && isRunning(ctx, cfg)
	if m.running {
		m.record = readRecord(ctx, cfg)
	}
	return m
}

// tryListening listens at an address for a moment. For a Unix socket it only looks, since listening creates a file.
func tryListening(ctx context.Context, addr string, udpToo bool) error {
	if path, ok := strings.CutPrefix(addr, "unix:"); ok {
		return trySocket(ctx, path)
	}
	var lc net.ListenConfig
	tcp, err := lc.Listen(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	defer tcp.Close()
	if !udpToo {
		return nil
	}
	udp, err := lc.ListenPacket(ctx, "udp", tcp.Addr().String())
	if err != nil {
		return err
	}
	return udp.Close()
}

func trySocket(ctx context.Context, path string) error {
	if info, err := os.Lstat(path); err == nil && info.Mode().Type() != fs.ModeSocket {
		return fmt.Errorf("%s exists and is not a socket", path)
	}
	if conn, err := (&net.Dialer{}).DialContext(ctx, "unix", path); err == nil {
		_ = conn.Close() // nothing was sent
		return fmt.Errorf("%s: %w", path, syscall.EADDRINUSE)
	}
	return mayWrite(filepath.Dir(path))
}

// mayCreate says why files could not be written to a directory that is created if it is missing.
func mayCreate(dir string) error {
	for {
		err := mayWrite(dir)
		if !errors.Is(err, fs.ErrNotExist) || dir == filepath.Dir(dir) {
			return err
		}
		dir = filepath.Dir(dir)
	}
}

func mayWrite(dir string) error {
	// The slash makes it fail on a file.
	if err := unix.Access(dir+"/", unix.W_OK|unix.X_OK); err != nil {
		return fmt.Errorf("%s: %w", dir, err)
	}
	return nil
}

// isRunning reports whether a sidecar of the configuration's name answers at its admin address.
func isRunning(ctx context.Context, cfg *config.Config) bool {
	client := adminclient.New(&url.URL{Scheme: "http", Host: deployment.AdminAddr(cfg)}, string(cfg.Admin.Token), adminTimeout)
	members, _ := client.Members(ctx) // another program has no members
	for _, m := range members.Value.Members {
		if m.Self {
			return m.Name == cfg.Name
		}
	}
	return false
}
