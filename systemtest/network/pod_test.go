package network

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"ringside/internal/local/childproc"
	"ringside/internal/rig"
)

// The sidecar's ports, as the application in its pod sees them.
const (
	redisPort = "127.0.0.1:6380"
	adminPort = "127.0.0.1:6381"
	sqlPort   = "postgres://ringside:secret@127.0.0.1:6432/app?sslmode=disable"
)

// allIsWell is the whole headline. Without its end it would match "not all is well: 1 to fix".
const allIsWell = "all is well\n"

// A pod is the host of a sidecar and its clients. p.connect(sqlPort) opens a session of the SQL port.
type pod struct {
	*host
	redis   *rig.RedisClient
	process *childproc.Process // nil before launch

	cluster      *cluster
	program, dir string
}

func newPod(c *cluster, h *host) *pod {
	p := &pod{host: h, cluster: c, program: rig.Program(h.t), dir: h.t.TempDir()}
	p.redis = p.newRedisClient()
	return p
}

func (p *pod) newRedisClient() *rig.RedisClient {
	return rig.DialRedisWith(p.t, p.DialContext, redisPort, 0)
}

func (p *pod) configFile() string { return filepath.Join(p.dir, "ringside.yaml") }

func (p *pod) env() []string {
	return []string{
		"RINGSIDE_TOKEN=the-token-of-the-network-tests", "RINGSIDE_POSTGRES_PASSWORD=secret",
		"RINGSIDE_GOSSIP_KEY=MDEyMzQ1Njc4OWFiY2RlZg==", "STATE_DIRECTORY=" + filepath.Join(p.dir, "state"),
		"GODEBUG=netdns=go", // as in a release; the C library might ask a daemon of the machine
	}
}

// launch starts the sidecar, and does not wait for it.
func (p *pod) launch() {
	p.t.Helper()
	rig.Must(p.t, os.WriteFile(p.configFile(), []byte("name: "+p.name+"\n"+p.cluster.config), 0o600))
	process, err := childproc.Start(childproc.Options{
		Path: p.program, Args: []string{"serve", "-c", p.configFile()}, Env: p.env(),
		Namespace: p.Namespace, Log: p.cluster.log.Writer(p.name),
	})
	rig.Must(p.t, err)
	p.t.Cleanup(func() { rig.Must(p.t, process.Kill()) })
	p.process = process
}

// start returns when the sidecar is ready.
func (p *pod) start() {
	p.t.Helper()
	p.launch()
	rig.Await(p.t, p.name+" is ready", p.ready)
}

// ready fails the test if the sidecar has ended.
func (p *pod) ready() bool {
	p.t.Helper()
	if !p.process.Running() {
		p.t.Fatalf("%s has ended: %v", p.name, p.process.Err())
	}
	_, err := p.page("/readyz")
	return err == nil
}

// ringside runs a command in the pod. Any goroutine may call it.
func (p *pod) ringside(args ...string) rig.Result {
	return p.run(rig.Command{Env: p.env()}, append([]string{p.program}, args...)...)
}

// status is what `ringside status` prints. Any goroutine may call it.
func (p *pod) status() string {
	result := p.ringside("status", "--timeout", "1m")
	return result.Stdout + result.Stderr
}

// awaitStatus waits until status has all the texts.
func (p *pod) awaitStatus(texts ...string) {
	p.t.Helper()
	rig.Eventually(p.t, func() error {
		status := p.status()
		if rig.ContainsAll(status, texts...) {
			return nil
		}
		time.Sleep(250 * time.Millisecond) // each poll costs a process
		return fmt.Errorf("want %q in the status of %s:\n%s", texts, p.name, status)
	})
}

// liveMembers counts the sidecars that gossip calls alive, this one too.
func (p *pod) liveMembers() (alive int) {
	p.t.Helper()
	page, err := p.page("/members")
	rig.Must(p.t, err)
	for _, m := range rig.Decode[struct{ Members []struct{ State string } }](p.t, page).Members {
		if m.State == "alive" {
			alive++
		}
	}
	return alive
}

// page returns a page of the admin port. A status other than 200 gives an error too. Any goroutine may call it.
func (p *pod) page(path string) (string, error) {
	transport := &http.Transport{DialContext: p.DialContext, DisableKeepAlives: true}
	response, err := (&http.Client{Transport: transport, Timeout: rig.Limit}).Get("http://" + adminPort + path)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s of %s: %s: %s", path, p.name, response.Status, body)
	}
	return string(body), err
}
