package sidecar

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"ringside/internal/rig"
)

// TestAStoppingSidecarIsNotReady: it takes no new clients, while those that it has get their replies.
func TestAStoppingSidecarIsNotReady(t *testing.T) {
	r := rig.Redis(t)
	s, err := New(load(t, t.TempDir(), fmt.Sprintf("redis: { listen: \"127.0.0.1:0\" }\nadmin: { listen: \"127.0.0.1:0\" }\ngossip: { listen: \"127.0.0.1:0\" }\n"+
		"caches: [{ name: c1, addr: %q }]\nlimits: { reply_timeout: 1m, cache_down_after: 1m }\n", r.Addr())), "v0", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx) }()
	select {
	case <-s.Ready():
	case <-time.After(rig.Limit):
		t.Fatal("not ready")
	}
	once := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	get := func(path string) string {
		res, err := once.Get("http://" + s.admin.Addr() + path)
		if err != nil {
			return err.Error()
		}
		defer res.Body.Close()
		body, err := io.ReadAll(res.Body)
		return fmt.Sprint(res.StatusCode, " ", string(body), err)
	}
	if got := get("/readyz"); !strings.HasPrefix(got, "200 ready") {
		t.Errorf("before: %s", got)
	}
	client, err := net.Dial("tcp", s.proxy.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	replies := bufio.NewReader(client)
	send := func() {
		if _, err := io.WriteString(client, "SET k v\r\n"); err != nil {
			t.Fatal(err)
		}
	}
	reply := func(of string) {
		if line, err := replies.ReadString('\n'); err != nil || line != "+OK\r\n" {
			t.Errorf("%s: %q, %v", of, line, err)
		}
	}
	send()
	reply("the first request")
	if err := r.Pause(); err != nil {
		t.Fatal(err)
	}
	send()
	rig.Await(t, "the request is under way", func() bool {
		return strings.Contains(get("/metrics"), "\nringside_upstream_waiting_requests 1\n")
	})
	cancel()
	var got string
	rig.Await(t, "it is no longer ready", func() bool {
		got = get("/readyz")
		return !strings.HasPrefix(got, "200 ")
	})
	if !strings.HasPrefix(got, "503 ") || !strings.Contains(got, "stopping") {
		t.Errorf("while it stops: %s", got)
	}
	if err := r.Resume(); err != nil {
		t.Fatal(err)
	}
	reply("the one that was under way")
	select {
	case err := <-ended:
		if err != nil {
			t.Errorf("Run: %v", err)
		}
	case <-time.After(rig.Limit):
		t.Error("Run does not end")
	}
}
