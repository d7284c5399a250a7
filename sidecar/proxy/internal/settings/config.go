package settings

import (
	"errors"
	"fmt"
	"io/fs"
	"time"

	"ringside/resp"
)

// Config holds what can be set.
type Config struct {
	Name    string // of this sidecar, for INFO
	Version string // of ringside
	// Listen is a numeric host:port, or unix:/path.
	Listen   string
	Password string // of the default user; empty: none asked for
	// Users log in by name. It is a pointer so that Config stays comparable; the list must not be changed afterwards.
	Users *[]User
	// SocketMode holds the permissions of a Unix socket; 0 stands for 0600.
	SocketMode fs.FileMode

	MaxClients int // above it new clients get one error and are closed
	Loops      int // event loops; one per core

	Limits resp.Limits
	// InFlight is how many requests of one client may be unanswered before its input is left unread.
	InFlight int
	// OutputSoft is how many bytes of unread replies stop the reading of a client's requests; OutputHard, how many end
	// the connection.
	OutputSoft, OutputHard int
	// OutputMessages is how many bytes of unread messages end the connection of a subscriber, if OutputHard is not
	// less.
	OutputMessages int
	// Subscriptions is how many channels and patterns one client may listen to.
	Subscriptions int
	// PrivateUpstreams is how many clients may have a connection of their own to a cache server; above it -OVERLOADED.
	PrivateUpstreams int
	// PrivateIdle is how long such a connection is kept for its client's next WATCH or blocking command.
	PrivateIdle time.Duration
	// QueuedCommands and QueuedBytes bound what a client queues between MULTI and EXEC.
	QueuedCommands, QueuedBytes int
	// ClientIdle is how long a client may send nothing, unless it is waiting for something; 0: as long as it likes.
	ClientIdle time.Duration
	// UpstreamIdle is how long a connection to a cache server is kept without use: many sidecars that use it now and
	// then must not take all the clients that a server allows. 0: for ever.
	UpstreamIdle time.Duration
	// UpstreamCalls is how many requests may wait for one upstream connection; above it -OVERLOADED.
	UpstreamCalls int
	// ConnectTimeout and ReplyTimeout bound the wait for a cache server: to connect, and while it owes a reply and
	// sends nothing.
	ConnectTimeout, ReplyTimeout time.Duration
	// RowTimeout bounds a miss or a write of a row, waiting included.
	RowTimeout time.Duration
	// RowOps is how many misses and writes may be under way in this sidecar; above it -OVERLOADED.
	RowOps int

	// SweepTimeout bounds KEYS, DBSIZE, RANDOMKEY and FLUSHALL, which go through all names on all cache servers.
	SweepTimeout time.Duration

	// SlowFrom is how long a request takes that SLOWLOG and LATENCY show.
	SlowFrom time.Duration
	// SlowLines says whether such requests are logged too.
	SlowLines SlowLines

	// ViewTTL is how long a shard's word about its view holds.
	ViewTTL time.Duration
	// ServeUnconfirmed: answer from the cache although the row's shard could not be asked for longer than ViewTTL.
	ServeUnconfirmed bool
	// CloseUnreachable: close a client's connection in place of an error that says that plain keys cannot be reached.
	CloseUnreachable bool
	// AutoUnreachable makes an outage look as it does on one Redis: a client whose plain keys are all on one server is
	// closed likewise, and a client that has used only one keep server waits for it beyond ReplyTimeout.
	// CloseUnreachable goes before it.
	AutoUnreachable bool
	// SplitTransactions lets a MULTI without WATCH span cache servers. Each server's part is atomic.
	SplitTransactions bool

	// NearMemory is how many bytes the near cache may take. Each event loop has an equal share.
	NearMemory int
	// NearNoWait: writes of near plain keys are acknowledged without waiting for the lease.
	NearNoWait bool
	// NearNamedScripts: a script waits for the lease only if one of its keys or arguments has a near prefix.
	NearNamedScripts bool
}

// SlowLines says how slow requests are logged. Package proxy has its values.
type SlowLines uint8

// Validate names the first setting that cannot work.
func (c Config) Validate() error {
	if c.Listen == "" {
		return errors.New("proxy: no address to listen on")
	}
	positive := []struct {
		name string
		n    int64
	}{
		{"MaxClients", int64(c.MaxClients)}, {"Loops", int64(c.Loops)}, {"InFlight", int64(c.InFlight)}, {"OutputSoft", int64(c.OutputSoft)},
		{"OutputMessages", int64(c.OutputMessages)}, {"Subscriptions", int64(c.Subscriptions)}, {"PrivateUpstreams", int64(c.PrivateUpstreams)}, {"PrivateIdle", int64(c.PrivateIdle)}, {"QueuedCommands", int64(c.QueuedCommands)}, {"QueuedBytes", int64(c.QueuedBytes)},
		{"UpstreamCalls", int64(c.UpstreamCalls)}, {"ConnectTimeout", int64(c.ConnectTimeout)}, {"ReplyTimeout", int64(c.ReplyTimeout)},
		{"RowTimeout", int64(c.RowTimeout)}, {"RowOps", int64(c.RowOps)}, {"SweepTimeout", int64(c.SweepTimeout)}, {"SlowFrom", int64(c.SlowFrom)}, {"ViewTTL", int64(c.ViewTTL)},
	}
	for _, p := range positive {
		if p.n <= 0 {
			return fmt.Errorf("proxy: %s is %d, must be above 0", p.name, p.n)
		}
	}
	if c.ClientIdle < 0 || c.UpstreamIdle < 0 {
		return fmt.Errorf("proxy: ClientIdle is %v and UpstreamIdle %v, must not be below 0", c.ClientIdle, c.UpstreamIdle)
	}
	if err := c.validateUsers(); err != nil {
		return err
	}
	if err := c.Limits.Validate(); err != nil {
		return fmt.Errorf("proxy: %w", err)
	}
	if c.OutputHard < c.OutputSoft {
		return fmt.Errorf("proxy: OutputHard (%d) is below OutputSoft (%d)", c.OutputHard, c.OutputSoft)
	}
	return nil
}
