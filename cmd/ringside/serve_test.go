package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"ringside/internal/local/childproc"
	"ringside/internal/rig"
	"ringside/sidecar/admin"
)

// serveProcess runs a sidecar as a process, in front of three cache servers, and returns it with its admin address.
// redis is the configuration's mapping of that name; prelude is a shell command that runs first.
func serveProcess(t *testing.T, redis, prelude string) (*childproc.Process, string) {
	t.Helper()
	dir, adminAddr := t.TempDir(), freeAddr(t)
	text := fmt.Sprintf("name: a1\ndata_dir: %q\nredis: { %s }\nadmin: { listen: %q }\n", dir, redis, adminAddr)
	text += "gossip: { listen: \"127.0.0.1:0\" }\nloops: 2\nlimits: { cache_down_after: 20s, connect_timeout: 5s }\ncaches:\n"
	for i := range 3 {
		text += fmt.Sprintf("  - { name: c%d, addr: %q }\n", i+1, rig.Redis(t).Addr())
	}
	path := filepath.Join(dir, "ringside.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	p, err := childproc.Start(childproc.Options{
		Path: "sh", Args: []string{"-c", prelude + ` && exec "$0" serve -c "$1"`, os.Args[0], path},
		Env: append(os.Environ(), asProgram+"=1"),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := p.Stop(syscall.SIGTERM, time.Minute); err != nil || t.Failed() {
			t.Errorf("serve: %v\n%s", err, p.Output())
		}
	})
	rig.Await(t, "the sidecar is ready", func() bool { return isReady(adminAddr) })
	return p, adminAddr
}

// lineClient sends inline commands whose replies have one line.
type lineClient struct {
	net.Conn
	in *bufio.Reader
}

func dialLines(t *testing.T, network, addr string) lineClient {
	t.Helper()
	c, err := net.Dial(network, addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	_ = c.SetDeadline(time.Now().Add(time.Minute))
	return lineClient{c, bufio.NewReader(c)}
}

func (c lineClient) do(command string) string {
	_, _ = c.Write([]byte(command + "\r\n")) // a refused client can still read why
	line, err := c.in.ReadString('\n')
	if err != nil {
		return err.Error()
	}
	return strings.TrimSpace(line)
}

func TestMoreClientsThanDescriptors(t *testing.T) {
	t.Parallel()
	addr := freeAddr(t)
	p, adminAddr := serveProcess(t, fmt.Sprintf("listen: %q", addr), "ulimit -n 256")
	warning := regexp.MustCompile(`raise it to \d+ \(ulimit -n.* limit=256 max_clients=10000 admitted=(\d+)`)
	rig.Await(t, "the log warns of the limit", func() bool { return warning.MatchString(p.Output()) })
	promised, _ := strconv.Atoi(warning.FindStringSubmatch(p.Output())[1])

	var all, admitted []lineClient
	for range 400 {
		all = append(all, dialLines(t, "tcp", addr))
	}
	for i, c := range all {
		switch got := c.do(fmt.Sprintf("SET k%d v", i)); got {
		case "+OK":
			admitted = append(admitted, c)
		case "-ERR max number of clients reached":
		default:
			t.Fatalf("client %d: %s", i, got)
		}
	}
	if len(admitted) != promised || promised < 64 {
		t.Fatalf("%d clients are admitted, and the log says %d", len(admitted), promised)
	}
	watching := 0
	for i, c := range admitted {
		if got := c.do(fmt.Sprintf("WATCH k%d", i)); got == "+OK" {
			watching++
		} else if !strings.HasPrefix(got, "-OVERLOADED") {
			t.Fatalf("WATCH of client %d: %s", i, got)
		}
	}
	if watching < promised/4 {
		t.Errorf("%d of %d clients got a connection of their own", watching, promised)
	}

	ringside(t, nil, "health", "--ready", "--admin", adminAddr).want(t, 0, "ready\n", "")
	var status admin.Progress
	if got := ringside(t, nil, "status", "--json", "--admin", adminAddr); got.code != 0 ||
		json.Unmarshal([]byte(got.stdout), &status) != nil || status.Summary != "" {
		t.Errorf("status: %v", got)
	}
	if log := p.Output(); strings.Contains(log, "too many open files") || strings.Contains(log, "votes against") {
		t.Error("the sidecar has run out of descriptors")
	}
	_ = admitted[0].Close()
	rig.Await(t, "a new client is admitted", func() bool { return dialLines(t, "tcp", addr).do("PING") == "+PONG" })
}

func TestModeOfTheUnixSocket(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		setting, umask string
		want           fs.FileMode
	}{{"", "000", 0o600}, {", socket_mode: 660", "077", 0o660}} {
		dir, err := os.MkdirTemp("", "rs") // t.TempDir can be too long for a socket's path
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = os.RemoveAll(dir) })
		path := filepath.Join(dir, "sock")
		serveProcess(t, fmt.Sprintf("listen: %q%s", "unix:"+path, test.setting), "umask "+test.umask)
		if info, err := os.Stat(path); err != nil || info.Mode().Perm() != test.want {
			t.Errorf("%+v: %v, %v", test, info, err)
		}
		if got := dialLines(t, "unix", path).do("PING"); got != "+PONG" {
			t.Errorf("%+v: %s", test, got)
		}
	}
}
