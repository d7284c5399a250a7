package bench

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/localcluster"
	"ringside/internal/local/realredis"
	"ringside/loadtest/gauge"
)

// pageTimeout bounds a request to the admin port. It is longer than a CPU profile takes.
const pageTimeout = 30 * time.Second

// Cluster is a running local cluster.
type Cluster struct{ *localcluster.Cluster }

// ClusterOptions returns the options of the smallest cluster: one server of each kind, one sidecar and no rows.
func (r *Runner) ClusterOptions(basePort int) localcluster.Options {
	o := localcluster.DefaultOptions()
	o.Binary, o.BasePort, o.Progress = r.Binary, basePort, r.Log
	o.Caches, o.Shards, o.Sidecars, o.Rows = 1, 1, 1, 0
	return o
}

// StartCluster starts a cluster that r stops.
func (r *Runner) StartCluster(ctx context.Context, o localcluster.Options) (Cluster, error) {
	c, err := localcluster.Start(ctx, o)
	if err == nil {
		r.Defer(c.Stop)
	}
	return Cluster{c}, err
}

// StartRedis starts a redis-server that r stops.
func (r *Runner) StartRedis(ctx context.Context, args ...string) (*realredis.Server, error) {
	s, err := realredis.Start(ctx, realredis.Options{Args: args})
	if err == nil {
		r.Defer(s.Stop)
	}
	return s, err
}

// Connect opens a SQL connection that r closes.
func (r *Runner) Connect(ctx context.Context, dsn string) (*pgx.Conn, error) {
	conn, err := pgx.Connect(ctx, dsn)
	if err == nil {
		r.Defer(func() error { return conn.Close(context.WithoutCancel(ctx)) })
	}
	return conn, err
}

// Dial opens n Redis connections, to the addresses in turn, that r closes.
func (r *Runner) Dial(ctx context.Context, n int, addrs ...string) (conns []*gauge.Conn, err error) {
	conns = make([]*gauge.Conn, n)
	for i := range conns {
		if conns[i], err = gauge.Dial(ctx, addrs[i%len(addrs)]); err != nil {
			return nil, err
		}
		r.Defer(conns[i].Close)
	}
	return conns, nil
}

// AsRole returns dsn with another user.
func AsRole(dsn, role string) (string, error) {
	u, err := url.Parse(dsn)
	if err != nil {
		return "", err
	}
	u.User = url.User(role)
	return u.String(), nil
}

// Restart gives a sidecar a new process, whose memory owes nothing to an earlier measure.
func Restart(ctx context.Context, s *localcluster.Sidecar) error {
	if err := s.Stop(); err != nil {
		return err
	}
	return s.Start(ctx)
}

// Change runs an operator's command through the first sidecar, with --wait.
func (c Cluster) Change(ctx context.Context, args ...string) error {
	_, err := c.Command(ctx, append(args, "--wait")...)
	return err
}

// Command runs an operator's command through the first sidecar, and returns what it prints.
func (c Cluster) Command(ctx context.Context, args ...string) (string, error) {
	s := c.Sidecars[0]
	command := exec.CommandContext(ctx, s.Binary, append(args, "--admin", s.Admin)...)
	command.Env = append(os.Environ(), "RINGSIDE_TOKEN="+c.Token)
	return Output(command)
}

// Page returns a page of a sidecar's admin port.
func (c Cluster) Page(ctx context.Context, s *localcluster.Sidecar, path string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+s.Admin+path, nil)
	if err != nil {
		return "", err
	}
	req.Close = true
	req.Header.Set("Authorization", "Bearer "+c.Token)
	res, err := (&http.Client{Timeout: pageTimeout}).Do(req)
	if err != nil {
		return "", err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err == nil && res.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %.200q", req.URL.Path, res.Status, body)
	}
	return string(body), err
}

// Metrics returns the metrics pages of all sidecars, one after the other.
func (c Cluster) Metrics(ctx context.Context) (all string, _ error) {
	for _, s := range c.Sidecars {
		page, err := c.Page(ctx, s, "/metrics")
		if err != nil {
			return "", err
		}
		all += page
	}
	return all, nil
}
