package origin

import (
	"context"
	"time"

	"ringside/internal/pgpool"
)

const codeCannotConnectNow = "57P03"

// RefusesSessions opens one session on a shard and closes it. It returns why that failed if the server answers the
// polls over its open sessions and lets no new one in, as when it waits for them to end before it shuts down, or when
// its postmaster alone is frozen. Other failures give nil, since the poller reports those. patience is the least time
// that each host gets.
func (f *Fleet) RefusesSessions(ctx context.Context, name string, patience time.Duration) error {
	p, err := f.pool(name)
	if err != nil {
		return nil
	}
	options := p.connectionOptions()
	options.ConnectTimeout, options.ForceConnectTimeout = max(patience, p.sessions.ConnectTimeout()), true
	conf, err := pgpool.Configure(*p.dsn.Load(), options)
	if err != nil {
		return nil
	}
	began := time.Now()
	err = p.sessions.TryConnect(ctx, &conf.ConnConfig.Config)
	// A poll that was answered meanwhile shows that neither this machine nor the network is to blame for a timeout.
	_, polled := p.word.confirmation.View()
	if code(err) == codeCannotConnectNow || pgpool.IsTimeout(err) && ctx.Err() == nil && polled.After(began) {
		return err
	}
	return nil
}
