package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestASecretWithWhiteSpaceAtAnEndIsKeptWithAWarning(t *testing.T) {
	const file = `caches:
  - { name: c1, addr: "127.0.0.1:6379", password: "file:secret" }
  - { name: c2, addr: "127.0.0.1:6378", password: "env:SECRET" }
  - { name: c3, addr: "127.0.0.1:6377", password: "meant " }
`
	for _, c := range []struct {
		content, secret string
		warns           bool
	}{
		{"hunter2\n", "hunter2", false},
		{"hunter 2\r\n", "hunter 2", false},
		{"hunter2\n\n", "hunter2\n", true},
		{"hunter2 \n", "hunter2 ", true},
		{"\thunter2", "\thunter2", true},
	} {
		dir := t.TempDir()
		for name, content := range map[string]string{"ringside.yaml": file, "secret": c.content} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		cfg, err := Load(filepath.Join(dir, "ringside.yaml"), func(name string) string {
			return map[string]string{"SECRET": c.secret}[name]
		})
		if err != nil {
			t.Fatal(err)
		}
		if got := string(cfg.Caches[0].Password); got != c.secret {
			t.Errorf("%q gives the secret %q", c.content, got)
		}
		warnings := strings.Join(cfg.Warnings(), "\n")
		for _, key := range []string{"caches[0].password", "caches[1].password"} {
			if strings.Contains(warnings, key+": its secret begins or ends with") != c.warns {
				t.Errorf("%q, %s: the warnings are %q", c.content, key, warnings)
			}
		}
		if strings.Contains(warnings, "hunter") || strings.Contains(warnings, "caches[2]") {
			t.Errorf("%q: the warnings are %q", c.content, warnings)
		}
	}
}
