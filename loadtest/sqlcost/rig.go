package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/internal/localcluster"
	"ringside/internal/realpgbouncer"
	"ringside/loadtest/gauge"
)

const (
	// clients is the number of pgbench's clients. Each proxy may have as many sessions.
	clients = 16
	// budget is the shard's max_connections, of which the endpoint may take as many as there are clients.
	budget = 22
	// role is the endpoint's user, as which both proxies log in to the shard.
	role = "app"
)

// quietPgBouncer turns off what PgBouncer does by default and a transaction does not need. It checks no password.
var quietPgBouncer = []string{"log_connections = 0", "log_disconnections = 0", "log_stats = 0", "server_check_query ="}

// proxy is one of the contestants.
type proxy struct {
	dsn string
	pid int
}

// rig is one shard with both proxies in front of it.
type rig struct {
	o       options
	dir     string
	cluster *localcluster.Cluster
	sidecar *localcluster.Sidecar
	pooler  *realpgbouncer.Pooler
	shard   *pgx.Conn
	peer    string // PgBouncer's version and settings, for the report
}

func newRig(ctx context.Context, o options, log io.Writer) (_ *rig, err error) {
	if err := gauge.RaiseDescriptorLimit(); err != nil {
		return nil, err
	}
	r := &rig{o: o}
	if r.dir, err = os.MkdirTemp("", "sqlcost-"); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.stop())
		}
	}()
	c := localcluster.DefaultOptions()
	if c.Binary, err = o.Build(ctx, r.dir); err != nil {
		return nil, err
	}
	c.Caches, c.Shards, c.Sidecars, c.Rows, c.BasePort, c.Progress = 1, 1, 1, 0, o.BasePort, log
	c.MaxConnections = budget
	c.Endpoint = &localcluster.Endpoint{Users: []localcluster.User{{Name: role}}}
	if r.cluster, err = localcluster.Start(ctx, c); err != nil {
		return nil, err
	}
	r.sidecar = r.cluster.Sidecars[0]
	r.sidecar.Pprof = true
	if r.shard, err = pgx.Connect(ctx, r.cluster.Shards[0].AdminDSN()); err != nil {
		return nil, err
	}
	if err := r.createAccounts(ctx); err != nil {
		return nil, err
	}
	return r, r.restartProxies(ctx)
}

// createAccounts creates pgbench's tables, and shards the one that it reads.
func (r *rig) createAccounts(ctx context.Context) error {
	create := exec.CommandContext(ctx, "pgbench", "--initialize", "--quiet", r.cluster.Shards[0].DSN())
	create.Env = append(os.Environ(), "PGOPTIONS=-c search_path=public") // the role's own schema is ringside's
	if _, err := run(create); err != nil {
		return err
	}
	shard := exec.CommandContext(ctx, r.sidecar.Binary,
		"table", "shard", "public.pgbench_accounts", "--by", "aid", "--wait", "--admin", r.sidecar.Admin)
	shard.Env = append(os.Environ(), "RINGSIDE_TOKEN="+r.cluster.Token)
	_, err := run(shard)
	return err
}

// restartProxies gives a measure fresh processes, which have no memory left over from another.
func (r *rig) restartProxies(ctx context.Context) error {
	if err := errors.Join(r.sidecar.Stop(), r.stopPooler()); err != nil {
		return err
	}
	if err := r.sidecar.Start(ctx); err != nil {
		return err
	}
	server, err := r.serverDSN()
	if err != nil {
		return err
	}
	o := realpgbouncer.Options{PoolSize: clients, MaxClients: 10_000, Settings: quietPgBouncer}
	if r.pooler, err = realpgbouncer.New(server, o); err != nil {
		return err
	}
	r.peer = fmt.Sprintf("%s, pool_mode = transaction, default_pool_size = %d, auth_type = trust, %s",
		r.pooler.Version(), clients, strings.Join(quietPgBouncer, ", "))
	return nil
}

func (r *rig) ringside() proxy  { return proxy{r.sidecar.DSN(), r.sidecar.PID()} }
func (r *rig) pgbouncer() proxy { return proxy{r.pooler.DSN(), r.pooler.PID()} }

func (r *rig) stopPooler() error {
	if r.pooler == nil {
		return nil
	}
	return r.pooler.Stop()
}

// stop ends everything.
func (r *rig) stop() error {
	errs := []error{r.stopPooler()}
	if r.shard != nil {
		errs = append(errs, r.shard.Close(context.Background()))
	}
	if r.cluster != nil {
		errs = append(errs, r.cluster.Stop())
	}
	return errors.Join(append(errs, os.RemoveAll(r.dir))...)
}

// pprof returns one of the sidecar's profiles.
func (r *rig) pprof(ctx context.Context, query string) ([]byte, error) {
	return r.adminPage(ctx, "/debug/pprof/"+query)
}

func (r *rig) adminPage(ctx context.Context, path string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+r.sidecar.Admin+path, nil)
	if err != nil {
		return nil, err
	}
	req.Close = true
	req.Header.Set("Authorization", "Bearer "+r.cluster.Token)
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err == nil && res.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %.200q", req.URL.Path, res.Status, body)
	}
	return body, err
}

// saveProfile writes a profile into the folder of --profiles.
func (r *rig) saveProfile(ctx context.Context, name, query string) error {
	profile, err := r.pprof(ctx, query)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(r.o.Profiles, name+".pprof"), profile, 0o644)
}

// run returns what a program prints.
func run(c *exec.Cmd) (string, error) {
	out, err := c.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %.500q", c, err, out)
	}
	return string(out), nil
}
