package sidecar

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ringside/sidecar/config"
)

// load writes a configuration into dir and loads it.
func load(t *testing.T, dir, text string) *config.Config {
	t.Helper()
	path := filepath.Join(dir, "ringside.yaml")
	if err := os.WriteFile(path, []byte("name: a1\ndata_dir: "+dir+"\n"+text), 0o600); err != nil {
		t.Fatal(err)
	}
	c, err := config.Load(path, func(string) string { return "" })
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// What the configuration takes, the sidecar can start with: a write of the longest kind is over before its mark on the
// cached row expires.
func TestTheLongestWriteThatTheConfigurationTakes(t *testing.T) {
	for _, limits := range []string{"shard_queue_wait: 3.749s", "shard_queue_wait: 1.749s, shard_read_timeout: 4s", "shard_queue_wait: 10s, shard_read_timeout: 1s, shard_write_timeout: 1s"} {
		cfg := load(t, t.TempDir(), "limits: { "+limits+" }\n")
		if _, err := New(cfg, "v0", slog.New(slog.DiscardHandler)); err != nil {
			t.Errorf("%s: %v", limits, err)
		}
	}
}

func TestNewRefusesAnUnusableCertificate(t *testing.T) {
	cfg := load(t, t.TempDir(), `caches: [{ name: c1, addr: "127.0.0.1:1", tls: { ca: ringside.yaml } }]`)
	_, err := New(cfg, "v0", slog.New(slog.DiscardHandler))
	if err == nil || !strings.Contains(err.Error(), "caches[0].tls.ca: there is no PEM certificate") {
		t.Errorf("New: %v", err)
	}
}
