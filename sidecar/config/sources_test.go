package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestAValueChangesWithTheCertificateThatItNames(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(strings.ReplaceAll(text, "DIR", dir)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	load := func() *Config {
		c, err := Load(filepath.Join(dir, "f.yaml"), func(string) string { return "" })
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	write("f.yaml", `name: a
data_dir: state
catalog: { dsn: "postgres://u@h/c?sslrootcert=DIR/pg-ca" }
caches: [{ name: c1, addr: h, tls: { ca: redis-ca } }]
shards: [{ name: s1, dsn: "host=h sslrootcert=DIR/pg-ca", replicas: ["host=r passfile='DIR/passfile'"] }]
`)
	changes := map[string]string{
		"redis-ca": "caches[0].tls", "pg-ca": "catalog.dsn shards[0].dsn", "passfile": "shards[0].replicas[0]", "other": "",
	}
	for name := range changes {
		write(name, "first")
	}
	for name, want := range changes {
		before := load()
		write(name, "second")
		if changed, err := before.Changed(load()); err != nil || strings.Join(changed, " ") != want {
			t.Errorf("a new %s has changed %q, %v", name, changed, err)
		}
	}
}
