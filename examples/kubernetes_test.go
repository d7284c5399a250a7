package examples

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/redis/go-redis/v9"
	"go.yaml.in/yaml/v3"

	"ringside/internal/display"
	"ringside/internal/each"
	"ringside/internal/local/childproc"
	"ringside/internal/local/realpg"
	"ringside/internal/local/realpgbouncer"
	"ringside/internal/local/realredis"
	"ringside/internal/rig"
)

// The tests of this file stand in for the kubelet and Prometheus. They render the examples, mount each pod's volumes
// in a folder, and run its command with only the paths and addresses replaced. The module lint checks the schemas.

// manifest has the fields that are needed of each kind of object.
type manifest struct {
	Kind       string
	Metadata   struct{ Name string }
	Data       map[string]string
	StringData map[string]string `yaml:"stringData"`
	Spec       struct {
		Template  struct{ Spec podSpec }
		Endpoints []struct {
			Port, Path    string
			Authorization struct{ Credentials struct{ Name, Key string } }
		} `yaml:"podMetricsEndpoints"`
	}
}

type podSpec struct {
	Init       []container `yaml:"initContainers"`
	Containers []container
	Volumes    []struct {
		Name      string
		ConfigMap struct{ Name string } `yaml:"configMap"`
		Secret    struct {
			Name string `yaml:"secretName"`
		}
	}
}

type container struct {
	Name  string
	Args  []string
	Env   []struct{ Name, Value string }
	Ports []struct {
		Name string
		Port int `yaml:"containerPort"`
	}
	Mounts []struct {
		Name string
		Path string `yaml:"mountPath"`
	} `yaml:"volumeMounts"`
	Startup   probe `yaml:"startupProbe"`
	Readiness probe `yaml:"readinessProbe"`
	Liveness  probe `yaml:"livenessProbe"`
}

type probe struct {
	Get struct{ Path, Port string } `yaml:"httpGet"`
}

// namespace is the objects that were applied, and the real servers that their addresses stand for.
type namespace struct {
	objects   map[string]manifest // by kind/name
	addresses map[string]string   // in the files, and in the test
	shards    []*realpg.Server
	gossip    []string // the addresses of the pods that are yet to start
}

func newNamespace(t *testing.T, pooled bool) *namespace {
	t.Helper()
	n := &namespace{objects: map[string]manifest{}, addresses: map[string]string{"sslmode=require": "sslmode=disable"}}
	for _, number := range []string{"1", "2"} {
		n.addresses["cache-"+number+".caches.svc:6379"] = rig.Redis(t, "--requirepass", madeUpSecret).Addr()
		server := rig.OwnPostgres(t, map[string]string{"wal_level": "logical", "max_prepared_transactions": "100"})
		_, err := rig.Connect(t, server.DSN()).Exec(t.Context(), read(t, "compose/schema.sql"))
		rig.Must(t, err)
		n.shards = append(n.shards, server)
		n.addresses["pg-"+number+".databases.svc:5432"] = fmt.Sprint("127.0.0.1:", server.Port())
		if pooled {
			pooler, err := url.Parse(realpgbouncer.Start(t, server.DSN(), realpgbouncer.Options{}).DSN())
			rig.Must(t, err)
			n.addresses["pgbouncer-"+number+".databases.svc:6432"] = pooler.Host
		}
	}
	n.gossip = []string{freeAddr(t), freeAddr(t), freeAddr(t)}
	n.addresses[`"${GOSSIP_SERVICE:-ringside-gossip}:7946"`] = `"` + strings.Join(n.gossip, `", "`) + `"`
	return n
}

func freeAddr(t *testing.T) string {
	t.Helper()
	port, err := childproc.FreePort()
	rig.Must(t, err)
	return fmt.Sprint("127.0.0.1:", port)
}

func (n *namespace) apply(t *testing.T, text string) {
	t.Helper()
	for decoder := yaml.NewDecoder(strings.NewReader(text)); ; {
		var m manifest
		err := decoder.Decode(&m)
		if errors.Is(err, io.EOF) {
			return
		}
		rig.Must(t, err)
		n.objects[m.Kind+"/"+m.Metadata.Name] = m
	}
}

// madeUpSecret does for a password, a token and a gossip key.
const madeUpSecret = "0123456789abcdef0123456789abcdef"

// applySecret fills in a template, as an operator must: no example may bring a Secret of its own.
func (n *namespace) applySecret(t *testing.T, template string) {
	t.Helper()
	if _, ok := n.objects["Secret/ringside"]; ok {
		t.Fatal("the example has applied a published Secret")
	}
	fill := strings.NewReplacer(`"" # postgres:`, "postgres:", "PASSWORD", madeUpSecret,
		`metrics-token: ""`, "metrics-token: for-metrics", `""`, madeUpSecret)
	n.apply(t, fill.Replace(read(t, template)))
}

func (n *namespace) get(t *testing.T, name string) manifest {
	t.Helper()
	m, ok := n.objects[name]
	if !ok {
		t.Fatalf("there is no %s, but %q", name, slices.Sorted(maps.Keys(n.objects)))
	}
	return m
}

func rendered(t *testing.T, args ...string) string {
	t.Helper()
	return rig.Command{}.Run(t, append([]string{"../scripts/tool"}, args...)...).Succeeds().Stdout
}

// pod is the running ringside container of a workload.
type pod struct {
	container
	job
	term  terminal       // with its environment
	root  string         // of its mounts
	addrs map[int]string // by the port in the manifests
}

// start runs a pod of a workload, which is given as kind/name. It returns when the startup probe has succeeded.
func (n *namespace) start(t *testing.T, workload, name string) *pod {
	t.Helper()
	spec := n.get(t, workload).Spec.Template.Spec
	own, ok := each.Find(slices.Concat(spec.Init, spec.Containers), func(c container) bool { return c.Name == "ringside" })
	if !ok {
		t.Fatalf("%s has no container ringside", workload)
	}
	p := &pod{container: own, root: t.TempDir(), addrs: map[int]string{}}
	var pairs []string
	for _, port := range []int{6380, 6381, 6432} {
		p.addrs[port] = freeAddr(t)
		pairs = append(pairs, fmt.Sprint("127.0.0.1:", port), p.addrs[port], fmt.Sprint("0.0.0.0:", port), p.addrs[port])
	}
	for written, actual := range n.addresses {
		pairs = append(pairs, written, actual)
	}
	for _, mount := range p.Mounts {
		pairs = append(pairs, mount.Path, p.root+mount.Path)
	}
	// A pod has a host name and a network of its own.
	pairs = append(pairs, "\ngossip:\n", fmt.Sprintf("\nname: %s\ngossip:\n  listen: %q\n", name, n.gossip[0]))
	n.gossip = n.gossip[1:]
	local := strings.NewReplacer(pairs...)
	n.mount(t, spec, p, local)

	term := terminal{env: []string{"STATE_DIRECTORY=" + local.Replace("/var/lib/ringside")}} // as the image sets it
	for _, v := range p.Env {
		term.env = append(term.env, v.Name+"="+v.Value)
	}
	program := display.ShellLine(rig.Program(t))
	checked := term.run(t, program+" check-config "+local.Replace(p.Args[len(p.Args)-1]))
	if strings.Contains(checked, "warning") || strings.Contains(checked, ".svc") || strings.Contains(checked, "0.0.0.0") {
		t.Fatalf("check-config warns, or an address was not replaced:\n%s", checked)
	}
	p.term = term
	p.job = term.start(t, program+" "+local.Replace(strings.Join(p.Args, " ")))
	rig.Await(t, "the startup probe of "+name, func() bool {
		if !p.Running() {
			t.Fatalf("%s has ended", name)
		}
		code, _ := p.request(t, p.Startup.Get.Port, p.Startup.Get.Path, "")
		return code == http.StatusOK
	})
	return p
}

func (n *namespace) mount(t *testing.T, spec podSpec, p *pod, local *strings.Replacer) {
	t.Helper()
	for _, mount := range p.Mounts {
		rig.Must(t, os.MkdirAll(p.root+mount.Path, 0o755))
		var files map[string]string
		for _, v := range spec.Volumes {
			switch {
			case v.Name == mount.Name && v.ConfigMap.Name != "":
				files = n.get(t, "ConfigMap/"+v.ConfigMap.Name).Data
			case v.Name == mount.Name && v.Secret.Name != "":
				files = n.get(t, "Secret/"+v.Secret.Name).StringData
			}
		}
		for file, text := range files {
			write(t, filepath.Join(p.root, mount.Path, file), local.Replace(text), 0o600)
		}
	}
}

// request asks a named port as another machine would. The status is 0 if nothing answers.
func (p *pod) request(t *testing.T, port, path, token string) (status int, body string) {
	t.Helper()
	var addr string
	for _, declared := range p.Ports {
		if declared.Name == port {
			addr = p.addrs[declared.Port]
		}
	}
	if addr == "" {
		t.Fatalf("the container has no port %q", port)
	}
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+addr+path, nil)
	rig.Must(t, err)
	req.Close = true
	req.Header.Set("X-Forwarded-For", "192.0.2.1") // so that it does not count as coming from loopback
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err.Error()
	}
	text, err := io.ReadAll(res.Body)
	rig.Must(t, errors.Join(err, res.Body.Close()))
	return res.StatusCode, string(text)
}

func (p *pod) passesProbes(t *testing.T) {
	t.Helper()
	for _, probe := range []probe{p.Readiness, p.Liveness} {
		if code, body := p.request(t, probe.Get.Port, probe.Get.Path, ""); code != http.StatusOK {
			t.Errorf("%s: %d %s", probe.Get.Path, code, body)
		}
	}
}

// scrape returns the metrics that a PodMonitor gets, and fails if its token opens more.
func (n *namespace) scrape(t *testing.T, monitor string, p *pod) string {
	t.Helper()
	endpoint := n.get(t, "PodMonitor/"+monitor).Spec.Endpoints[0]
	secret := endpoint.Authorization.Credentials
	token := n.get(t, "Secret/"+secret.Name).StringData[secret.Key]
	if code, _ := p.request(t, endpoint.Port, "/topology", token); code != http.StatusForbidden {
		t.Errorf("/topology with the token of Prometheus: %d", code)
	}
	if code, _ := p.request(t, endpoint.Port, endpoint.Path, ""); code != http.StatusUnauthorized {
		t.Errorf("%s without a token: %d", endpoint.Path, code)
	}
	code, body := p.request(t, endpoint.Port, endpoint.Path, token)
	if code != http.StatusOK {
		t.Fatalf("%s: %d %s", endpoint.Path, code, body)
	}
	return body
}

func (n *namespace) awaitMetric(t *testing.T, monitor string, p *pod, series string) {
	t.Helper()
	rig.Await(t, series, func() bool { return strings.Contains(n.scrape(t, monitor, p), "\n"+series+"\n") })
}

func (p *pod) terminate(t *testing.T) {
	t.Helper()
	rig.Must(t, p.Signal(syscall.SIGTERM))
	p.wait(t)
	rig.Must(t, p.Err())
}

// checkBothPorts changes rows of both shards in one SQL transaction, and reads them through the Redis port.
func checkBothPorts(t *testing.T, sidecar *pod, dsn string) {
	t.Helper()
	sql := rig.Connect(t, dsn)
	cache := redis.NewClient(&redis.Options{Addr: sidecar.addrs[6380], MaxRetries: -1, ReadTimeout: rig.Limit})
	defer cache.Close()
	for _, step := range []struct{ sql, want string }{
		{"insert into users (id, name) values (1, 'a'), (2, 'a'), (3, 'a'), (4, 'a'), (5, 'a'), (6, 'a')", "a"},
		{"update users set name = 'b'", "b"},
	} {
		_, err := sql.Exec(t.Context(), step.sql)
		rig.Must(t, err)
		for id := 1; id <= 6; id++ {
			if got, err := cache.HGet(t.Context(), fmt.Sprint("user:", id), "name").Result(); err != nil || got != step.want {
				t.Errorf("user %d after %q: %q, %v", id, step.sql, got, err)
			}
		}
	}
}

// checkCachedResults repeats a SELECT until the cache has answered it.
func (n *namespace) checkCachedResults(t *testing.T, monitor string, p *pod, dsn string) {
	t.Helper()
	sql := rig.Connect(t, dsn)
	rig.Await(t, "a cached result", func() bool {
		_, err := sql.Exec(t.Context(), "select count(*) from users where name = $1", "b")
		rig.Must(t, err)
		return strings.Contains(n.scrape(t, monitor, p), "\nringside_sql_result_hits_total 1\n")
	})
}

// Guards that a Job's sidecar joins and leaves cleanly, and that a StatefulSet's can return under its old name.
func TestKubernetesJobAndStatefulSet(t *testing.T) {
	t.Parallel()
	rig.Soak(t)
	n := newNamespace(t, false)
	n.apply(t, rendered(t, "kustomize", "build", "kubernetes"))
	n.apply(t, rendered(t, "kustomize", "build", "kubernetes/workloads"))
	n.applySecret(t, "kubernetes/secret.yaml")
	n.apply(t, read(t, "kubernetes/podmonitor.yaml"))
	const joined = `ringside_gossip_members{state="alive"} 2`
	worker, job := n.start(t, "StatefulSet/worker", "worker-0"), n.start(t, "Job/migrate", "migrate-x7k2p")
	n.awaitMetric(t, "ringside", job, joined)
	checkBothPorts(t, worker, "postgres://app:"+madeUpSecret+"@"+job.addrs[6432]+"/app?sslmode=disable")

	worker.terminate(t)
	worker = n.start(t, "StatefulSet/worker", "worker-0") // at another address, and without its state
	n.awaitMetric(t, "ringside", worker, joined)
	job.terminate(t)
	n.awaitMetric(t, "ringside", worker, `ringside_gossip_members{state="left"} 1`)
	worker.passesProbes(t)
}

// P11: pods stay ready, and new ones start, without the catalog and the home shard, which are one server here.
func TestKubernetesSidecarWithBothPorts(t *testing.T) {
	t.Parallel()
	rig.Soak(t)
	n := newNamespace(t, false)
	n.apply(t, rendered(t, "kustomize", "build", "kubernetes"))
	n.applySecret(t, "kubernetes/secret.yaml")
	n.apply(t, read(t, "kubernetes/podmonitor.yaml"))
	app := n.start(t, "Deployment/app", "app-1")
	app.passesProbes(t)
	dsn := "postgres://app:" + madeUpSecret + "@" + app.addrs[6432] + "/app?sslmode=disable"
	checkBothPorts(t, app, dsn)
	n.awaitMetric(t, "ringside", app, `ringside_twophase_commits_total{outcome="committed"} 2`)
	n.checkCachedResults(t, "ringside", app, dsn)

	const rotated = "another-token"
	n.get(t, "Secret/ringside").StringData["metrics-token"] = rotated
	write(t, app.root+"/run/secrets/ringside/metrics-token", rotated, 0o600)
	rig.Await(t, "the changed Secret to be reloaded", func() bool {
		code, _ := app.request(t, "ringside-admin", "/metrics", rotated)
		return code == http.StatusOK
	})

	rig.Must(t, n.shards[0].Kill())
	n.awaitMetric(t, "ringside", app, `ringside_shard_up{shard="s1"} 0`)
	app.passesProbes(t)
	n.start(t, "Deployment/app", "app-2").passesProbes(t)
	app.terminate(t)
}

func TestKubernetesSQLService(t *testing.T) {
	t.Parallel()
	rig.Soak(t)
	n := newNamespace(t, true)
	n.apply(t, rendered(t, "kustomize", "build", "kubernetes/fleet"))
	n.apply(t, read(t, "kubernetes/podmonitor.yaml"))
	n.apply(t, rendered(t, "helm", "template", "ringside-sql", "kubernetes/ringside-sql", "--set", "podMonitor.enabled=true",
		"--values", "kubernetes/fleet/values.yaml", "--set-file", "config=kubernetes/fleet/ringside.yaml"))
	n.applySecret(t, "kubernetes/fleet/secret.yaml")
	authority, err := realredis.NewAuthority(t.TempDir(), "ca")
	rig.Must(t, err)
	issued, err := authority.Issue("sql", "127.0.0.1")
	rig.Must(t, err)
	n.objects["Secret/ringside-sql-tls"] = manifest{
		StringData: map[string]string{"tls.crt": read(t, issued.Cert), "tls.key": read(t, issued.Key)},
	}

	app, service := n.start(t, "Deployment/app", "app-1"), n.start(t, "Deployment/ringside-sql", "sql-1")
	const joined = `ringside_gossip_members{state="alive"} 2`
	n.awaitMetric(t, "ringside", app, joined)
	n.awaitMetric(t, "ringside-sql", service, joined)
	app.passesProbes(t)
	service.passesProbes(t)
	dsn := "postgres://app:" + madeUpSecret + "@" + service.addrs[6432] +
		"/app?sslmode=verify-full&sslrootcert=" + url.QueryEscape(authority.CA)
	checkBothPorts(t, app, dsn)
	const cacheAll = " table cache --all --follow --wait -c "
	said(t, read(t, "kubernetes/README.md"), cacheAll+"/etc/ringside/ringside.yaml")
	service.term.run(t, display.ShellLine(rig.Program(t))+cacheAll+service.root+"/etc/ringside/ringside.yaml")
	n.checkCachedResults(t, "ringside-sql", service, dsn)
	if strings.Contains(n.scrape(t, "ringside", app), "ringside_sql_clients") {
		t.Error("the sidecar has a SQL port")
	}
	service.terminate(t)
	n.awaitMetric(t, "ringside", app, `ringside_gossip_members{state="left"} 1`)
	app.passesProbes(t)
}
