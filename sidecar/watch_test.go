package sidecar

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/sidecar/config"
)

func TestWhenFilesAreReloadedWithoutASignal(t *testing.T) {
	dir := t.TempDir()
	in := func(name string) string { return filepath.Join(dir, name) }
	write := func(name, text string) { rig.Must(t, os.WriteFile(in(name), []byte(text), 0o600)) }
	mount := func(version, token string) { // as Kubernetes does
		rig.Must(t, os.Mkdir(in(version), 0o700))
		write(version+"/token", token)
		rig.Must(t, os.Symlink(version, in("..data_tmp")))
		rig.Must(t, os.Rename(in("..data_tmp"), in("..data")))
	}
	mount("v1", "one")
	rig.Must(t, os.Symlink("..data/token", in("token")))
	const file = "name: a\ndata_dir: state\ncaches: [{ name: c1, addr: h }]\nadmin: { token: \"file:token\" }\n"
	write("ringside.yaml", file)
	cfg, err := config.Load(in("ringside.yaml"), func(string) string { return "" })
	rig.Must(t, err)

	w, now := fileWatch{read: cfg.Files()}, time.Now()
	// looks wants a reload at each + and none at each dot, a second apart. They end as rejected says.
	looks := func(after, want string, rejected bool) {
		t.Helper()
		got := ""
		for range want {
			now = now.Add(watchInterval)
			if due, asked := w.due(now); due {
				got += "+"
				w.tried(w.look(), rejected, asked, now)
			} else {
				got += "."
			}
		}
		if got != want {
			t.Errorf("after %s: %s, want %s", after, got, want)
		}
	}
	looks("the start", "...", false)
	mount("v2", "one")
	looks("a new mount of the same secret", "...", false)
	mount("v3", "two")
	looks("a new secret", ".+..", false)
	write("ringside.yaml", file[:20])
	looks("half of the file", ".", false)
	write("ringside.yaml", file+"loops: 1\n")
	looks("the rest, which is rejected", ".++.+...+.......+.......+", true)
	looks("its cause has gone", ".......+..........", false)
	rig.Must(t, os.Remove(in("v3/token")))
	looks("the removal of a secret", "...", false)
	rig.Must(t, syscall.Mkfifo(in("v3/token"), 0o600))
	write("ringside.yaml", file)
	looks("a change beside a pipe", "...", false)
}

func TestWhichFilesWouldOpenTheRedisPort(t *testing.T) {
	none, password := config.Redis{}, config.Redis{Password: "x"}
	users := config.Redis{Users: &[]config.RedisUser{{Name: "a", Password: "y"}}}
	for _, c := range []struct {
		before, next config.Redis
		loses        bool
	}{
		{password, none, true}, {password, users, true}, {users, none, true},
		{none, none, false}, {users, users, false}, {users, password, false}, {password, config.Redis{Password: "z"}, false},
	} {
		if got := losesLogin(c.before, c.next); got != c.loses {
			t.Errorf("from %+v to %+v: %v", c.before, c.next, got)
		}
	}
}
