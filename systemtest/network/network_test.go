package network

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/childproc"
	"ringside/internal/rig"
)

// A network is one subnet of hosts on a bridge. It lasts until its test ends.
type network struct {
	t           *testing.T
	hosts       []*host
	nameServers []*host // two, in the order of resolv.conf
	names       *zone

	subnet     netip.Prefix
	lastAddr   netip.Addr
	bridge     *host
	resolvConf string
	tables     int // numbers the tables of nftables
}

// A host is a network namespace with loopback and the link eth0.
type host struct {
	*childproc.Namespace
	t    *testing.T
	name string
	addr netip.Addr
}

func newNetwork(t *testing.T, ipv6Only bool) *network {
	t.Helper()
	rig.Permit(t)
	n := &network{t: t, names: newZone(), resolvConf: filepath.Join(t.TempDir(), "resolv.conf")}
	n.subnet = netip.MustParsePrefix("10.77.0.0/24")
	if ipv6Only {
		n.subnet = netip.MustParsePrefix("fd77::/64")
	}
	n.lastAddr = n.subnet.Addr()
	rig.Must(t, os.WriteFile(n.resolvConf, nil, 0o644))
	n.bridge = n.newHost("bridge")
	n.bridge.ip("link add name br0 up type bridge mcast_snooping 0")

	var conf []byte
	for _, name := range []string{"ns1", "ns2"} {
		h := n.addHost(name)
		n.names.serveOn(h)
		n.nameServers = append(n.nameServers, h)
		conf = fmt.Appendf(conf, "nameserver %s\n", h.addr)
	}
	rig.Must(t, os.WriteFile(n.resolvConf, conf, 0o644))
	return n
}

func (n *network) newHost(name string) *host {
	n.t.Helper()
	namespace, err := childproc.NewNamespace(n.resolvConf)
	if errors.Is(err, errors.ErrUnsupported) || errors.Is(err, fs.ErrPermission) {
		rig.NotRun(n.t, "it needs Linux and root: "+err.Error())
	}
	rig.Must(n.t, err)
	n.t.Cleanup(func() { rig.Must(n.t, namespace.Close()) })
	return &host{Namespace: namespace, t: n.t, name: name}
}

// addHost connects a new host to the bridge, and tells the name servers its address.
func (n *network) addHost(name string) *host {
	n.t.Helper()
	h := n.newHost(name)
	n.lastAddr = n.lastAddr.Next()
	h.addr = n.lastAddr
	n.bridge.ip(fmt.Sprintf("link add name to-%s master br0 up type veth peer name eth0 netns %s", name, h.Path()))
	address := fmt.Sprintf("address add %s/%d dev eth0", h.addr, n.subnet.Bits())
	if h.addr.Is6() {
		address += " nodad" // usable at once
	}
	h.ip("link set lo up", "link set eth0 up", address)
	n.names.set(h.dnsName(), h.addr)
	n.hosts = append(n.hosts, h)
	return h
}

func (h *host) dnsName() string { return h.name + ".ringside.test" }

// run runs a program on the host. Any goroutine may call it.
func (h *host) run(c rig.Command, args ...string) (result rig.Result) {
	err := h.Do(func() error {
		result = c.Run(h.t, args...)
		return nil
	})
	if err != nil {
		panic(err) // the namespace lasts as long as the test
	}
	return result
}

func (h *host) ip(commands ...string) {
	h.t.Helper()
	h.run(rig.Command{Input: strings.Join(commands, "\n") + "\n"}, systemProgram("ip"), "-batch", "-").Succeeds()
}

func (h *host) nft(script string) {
	h.t.Helper()
	h.run(rig.Command{}, systemProgram("nft"), script).Succeeds()
}

// systemProgram looks where scripts/setup does.
func systemProgram(name string) string {
	if path, err := exec.LookPath(name); err == nil {
		return path
	}
	return "/usr/sbin/" + name
}

// tryConnect opens a PostgreSQL session from the host, which the caller closes. dsn must have an IP address. Any
// goroutine may call it.
func (h *host) tryConnect(ctx context.Context, dsn string) (*pgx.Conn, error) {
	config, err := pgx.ParseConfig(dsn)
	if err != nil {
		return nil, err
	}
	if _, err := netip.ParseAddr(config.Host); err != nil { // the driver would ask the machine's name servers
		return nil, err
	}
	config.DialFunc = h.DialContext
	return pgx.ConnectConfig(ctx, config)
}

// connect is tryConnect for a session that has to open, and lasts until the test ends.
func (h *host) connect(dsn string) *pgx.Conn {
	h.t.Helper()
	ctx, cancel := context.WithTimeout(h.t.Context(), rig.Limit)
	defer cancel()
	conn, err := h.tryConnect(ctx, dsn)
	rig.Must(h.t, err)
	h.t.Cleanup(func() { _ = conn.Close(context.Background()) }) // the server may be gone
	return conn
}
