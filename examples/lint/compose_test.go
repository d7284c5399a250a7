package lint

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/loader"
	composetypes "github.com/compose-spec/compose-go/v2/types"
)

const composeDir = "../compose"

func read(t *testing.T, dir, name string) []byte {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// secrets are the environment variables that a configuration file refers to.
func secrets(t *testing.T, dir string) (names []string) {
	t.Helper()
	for _, found := range regexp.MustCompile(`"env:([A-Z0-9_]+)"`).FindAllSubmatch(read(t, dir, "ringside.yaml"), -1) {
		names = append(names, string(found[1]))
	}
	if len(names) < 5 {
		t.Fatalf("only %q are taken from the environment", names)
	}
	return names
}

func TestCompose(t *testing.T) {
	file := filepath.Join(composeDir, "compose.yaml")
	details := composetypes.ConfigDetails{
		WorkingDir: composeDir, ConfigFiles: []composetypes.ConfigFile{{Filename: file}}, Environment: composetypes.Mapping{},
	}
	if _, err := loader.LoadWithContext(t.Context(), details); err == nil {
		t.Error("the example starts without secrets of the user's own")
	}
	made := regexp.MustCompile(`for name in (.*);`).FindSubmatch(read(t, composeDir, "README.md"))
	for name := range strings.FieldsSeq(string(made[1])) {
		details.Environment[name] = "secret"
	}
	project, err := loader.LoadWithContext(t.Context(), details)
	if err != nil {
		t.Fatal(err)
	}
	if want := []string{"app-1", "app-2", "c1", "c2", "c3", "s1", "s2", "sidecar-1", "sidecar-2"}; !slices.Equal(project.ServiceNames(), want) {
		t.Errorf("services %q, want %q", project.ServiceNames(), want)
	}
	for _, name := range []string{"s1", "s2"} {
		if command := project.Services[name].Command; !slices.Contains(command, "max_prepared_transactions=100") {
			t.Errorf("%s cannot take part in a transaction across shards: %q", name, command)
		}
	}
	if psql := project.DisabledServices["psql"]; psql.NetworkMode != "service:app-1" {
		t.Errorf("psql has the network %q, in which no SQL port listens", psql.NetworkMode)
	}
	for i, name := range []string{"sidecar-1", "sidecar-2"} {
		s := project.Services[name]
		if want := "service:" + []string{"app-1", "app-2"}[i]; s.NetworkMode != want || !s.ReadOnly || s.Build == nil {
			t.Errorf("%s: network_mode %q, read_only %v, build %v; want %q, true and a Dockerfile", name, s.NetworkMode, s.ReadOnly, s.Build, want)
		}
		for _, secret := range secrets(t, composeDir) {
			if value := s.Environment[secret]; value == nil || *value == "" {
				t.Errorf("%s: ringside.yaml takes %s from the environment, which does not have it", name, secret)
			}
		}
		for _, v := range s.Volumes {
			if v.Type == composetypes.VolumeTypeBind {
				if _, err := os.Stat(v.Source); err != nil {
					t.Errorf("%s: %v", name, err)
				}
			}
		}
	}
}
