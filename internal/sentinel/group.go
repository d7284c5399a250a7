package sentinel

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"ringside/internal/dial"
	"ringside/internal/each"
)

// Group is the Sentinels that watch one primary.
type Group struct {
	Master             string // the primary's name in `sentinel monitor`
	Addrs              []string
	Username, Password string
	TLS                *tls.Config   // nil: plain TCP
	Timeout            time.Duration // of connecting, and of each reply
}

// Equal reports whether connections that were made for g will do for other.
func (g Group) Equal(other Group) bool {
	return g.Master == other.Master && slices.Equal(g.Addrs, other.Addrs) && g.Username == other.Username &&
		g.Password == other.Password && g.TLS == other.TLS && g.Timeout == other.Timeout
}

// Answer is what one Sentinel says of the primary.
type Answer struct {
	Sentinel string // its address
	Addr     string // of the primary; empty if the Sentinel has not answered
	RunID    string // of the primary; empty if the Sentinel does not know it
	Epoch    uint64 // the config-epoch, which each failover raises
	Err      error
}

// Ask asks all Sentinels at once, over new connections. The answers are in the order of Addrs.
func (g Group) Ask(ctx context.Context) []Answer {
	return each.ParallelMap(g.Addrs, func(addr string) Answer {
		c := g.open(ctx, addr)
		defer c.close()
		return c.ask(ctx, g.Master)
	})
}

// Latest returns the answer with the highest config-epoch. It fails if no Sentinel has answered.
func Latest(answers []Answer) (latest Answer, err error) {
	for _, a := range answers {
		if a.Addr != "" && (latest.Addr == "" || a.Epoch > latest.Epoch) {
			latest = a
		}
	}
	if latest.Addr == "" {
		return latest, fmt.Errorf("no Sentinel names the primary (%w)", answers[0].Err)
	}
	return latest, nil
}

// Masters returns the names of the primaries that the Sentinel at addr watches, sorted. It ignores Master and Addrs.
func (g Group) Masters(ctx context.Context, addr string) ([]string, error) {
	c := g.open(ctx, addr)
	defer c.close()
	masters := redis.NewMapStringStringSliceCmd(ctx, "sentinel", "masters")
	if err := c.Process(ctx, masters); err != nil {
		return nil, c.describe(err)
	}
	names := each.Map(masters.Val(), func(master map[string]string) string { return master["name"] })
	slices.Sort(names)
	return names, nil
}

// Peers returns the addresses of the other Sentinels that the one at addr knows to watch the primary, sorted.
func (g Group) Peers(ctx context.Context, addr string) ([]string, error) {
	c := g.open(ctx, addr)
	defer c.close()
	peers, err := c.Sentinels(ctx, g.Master).Result()
	if err != nil {
		return nil, c.describe(err)
	}
	addrs := each.Map(peers, func(peer map[string]string) string { return net.JoinHostPort(peer["ip"], peer["port"]) })
	slices.Sort(addrs)
	return addrs, nil
}

// conn is a client of one Sentinel.
type conn struct {
	*redis.SentinelClient
	addr   string
	cancel context.CancelFunc
}

// open returns a client that dials at its first command. The end of ctx interrupts whatever the client waits for.
func (g Group) open(ctx context.Context, addr string) *conn {
	_ = dial.Preload(ctx, dial.Host(addr)) // if ctx has ended, the first command fails
	ctx, cancel := context.WithCancel(ctx)
	o := &redis.Options{
		Addr: addr, Username: g.Username, Password: g.Password, TLSConfig: g.TLS, Protocol: 2, DisableIdentity: true,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
		MaxRetries:               -1, DialerRetries: 1, ContextTimeoutEnabled: true,
		DialTimeout: g.Timeout, ReadTimeout: g.Timeout, WriteTimeout: g.Timeout,
		PoolSize:       2, // a pool that fails to dial as often as it has places leaves a goroutine behind
		ReadBufferSize: 4 << 10, WriteBufferSize: 1 << 10,
	}
	o.Dialer = func(dialing context.Context, network, addr string) (net.Conn, error) {
		socket, err := dial.Within(g.Timeout, g.TLS)(dialing, network, addr)
		if err == nil {
			context.AfterFunc(ctx, func() { _ = socket.Close() }) // go-redis heeds only a context's deadline
		}
		return socket, err
	}
	return &conn{SentinelClient: redis.NewSentinelClient(o), addr: addr, cancel: cancel}
}

func (c *conn) close() {
	c.cancel()
	_ = c.Close() // it has only read
}

// ask reads the primary's address and config-epoch.
//
// From the promotion until all replicas follow, the Sentinel that leads a failover pairs the new epoch with the former
// address in SENTINEL MASTER. Only GET-MASTER-ADDR-BY-NAME has the new address then. It is asked second, so that an
// address is never older than its epoch.
func (c *conn) ask(ctx context.Context, master string) Answer {
	fields, err := c.Master(ctx, master).Result()
	if err != nil {
		return Answer{Sentinel: c.addr, Err: c.describe(err)}
	}
	hostPort, runID := []string{fields["ip"], fields["port"]}, fields["runid"]
	if strings.Contains(fields["flags"], "failover_in_progress") {
		hostPort, err = c.GetMasterAddrByName(ctx, master).Result()
		runID = ""
	}
	epoch, unreadable := strconv.ParseUint(fields["config-epoch"], 10, 64)
	if err != nil || unreadable != nil || len(hostPort) != 2 || slices.Contains(hostPort, "") {
		return Answer{Sentinel: c.addr, Err: c.describe(cmp.Or(err, errStrangeAnswer))}
	}
	return Answer{Sentinel: c.addr, Addr: net.JoinHostPort(hostPort[0], hostPort[1]), RunID: runID, Epoch: epoch}
}

var errStrangeAnswer = errors.New("its answer has no address or no config-epoch")

// ErrLogin says that a Sentinel does not accept the credentials.
var ErrLogin = errors.New("it refuses the login")

// describe names the Sentinel in an error. A server repeats the arguments of a command that it does not know, which may
// be a password, so those are cut off.
func (c *conn) describe(err error) error {
	if redis.IsAuthError(err) {
		err = ErrLogin
	} else if reason, _, repeated := strings.Cut(err.Error(), ", with args beginning with"); repeated {
		err = errors.New(reason)
	}
	return fmt.Errorf("%s: %w", c.addr, err)
}
