package proxy

import (
	"slices"
	"strings"
	"testing"

	"ringside/internal/rig"
	"ringside/resp"
)

func withUsers(password string, users ...User) func(*Config) {
	return func(c *Config) { c.Password, c.Users = password, &users }
}

var (
	writingUser = User{Name: "app", Password: "a"}
	readingUser = User{Name: "reports", Password: "r", ReadOnly: true}
)

func (b *bench) as(u User) *wire {
	w := b.dial()
	w.want("AUTH "+u.Name+" "+u.Password, replyOK)
	return w
}

func (b *bench) reload(change func(*Config)) error {
	cfg := *b.server.live()
	change(&cfg)
	return b.server.SetLimits(cfg)
}

func TestNamedUsersLogIn(t *testing.T) {
	t.Parallel()
	b := start(t, 1, withUsers("d", readingUser, writingUser))
	w := b.dial()
	for _, login := range []string{"AUTH a", "AUTH app r", "AUTH app ''", "AUTH other ''", "HELLO 2 AUTH app d"} {
		w.want(login, refusalOf(errWrongPass))
		w.want("GET k", refusalOf(errNoAuth))
	}
	w.wantAll("AUTH app a", replyOK, "ACL WHOAMI", bulk("app"), "SET k v", replyOK,
		"ACL USERS", "*3\r\n"+bulk("app")+bulk("default")+bulk("reports"),
		"AUTH reports wrong", refusalOf(errWrongPass), "ACL WHOAMI", bulk("app"))

	other := b.dial()
	other.wantPrefix("HELLO 3 AUTH reports r", "%7\r\n")
	other.wantPrefix("HELLO 2", "*14\r\n")
	other.wantPrefix("SET k w", "-NOPERM ")
	if line := textOf(t, w.do("CLIENT LIST ID "+idOf(t, other))); !strings.Contains(line, " user=reports ") {
		t.Errorf("CLIENT LIST: %s", line)
	}
	w.want("CLIENT KILL USER reports", ":1\r\n")
	other.closed()
	w.wantAll("RESET", "+RESET\r\n", "GET k", refusalOf(errNoAuth), "AUTH d", replyOK, "ACL WHOAMI", bulk("default"))
}

func TestWithoutAPasswordTheDefaultUserIsOpen(t *testing.T) {
	t.Parallel()
	w := start(t, 1, withUsers("", readingUser)).dial()
	w.wantAll("SET k v", replyOK, "AUTH reports x", refusalOf(errWrongPass), "AUTH reports r", replyOK)
	w.wantPrefix("SET k v", "-NOPERM ")
}

func TestAReadOnlyUserChangesNothing(t *testing.T) {
	t.Parallel()
	m := inMotion(t, 1, withUsers("", readingUser)).place(map[int]string{0: "c1", 1: "c1"})
	m.rows.set("user:1", "{}")
	m.dial().want("SET k v", replyOK)
	m.in(1).want("SET k v", replyOK)
	changes := infoOf(m.direct[0], "persistence")["rdb_changes_since_last_save"]

	for _, db := range []string{"0", "1"} {
		w := m.as(readingUser)
		w.wantAll("SELECT "+db, replyOK, "GET k", bulk("v"), "EVAL_RO 'return 1' 0", ":1\r\n",
			"SET k w", "-NOPERM User reports has no permissions to run the 'set' command\r\n",
			"WATCH k", replyOK, "MULTI", replyOK, "GET k", replyQueued, "EXEC", "*1\r\n"+bulk("v"))
		for _, command := range []string{
			"DEL k", "GETEX k EX 1", "SORT l STORE k", "BLPOP l 0", "XREADGROUP GROUP g c STREAMS s >", "FLUSHALL",
			"HSET user:1 name x", "DEL user:1", "RING NEXTID user", "EVAL 'return 1' 0", "FCALL f 0", "SCRIPT FLUSH",
			"SCRIPT LOAD 'return 1'", "FUNCTION FLUSH", "PUBLISH c m", "SPUBLISH c m", "WAIT 0 0", "CLIENT PAUSE 1",
			"CLIENT KILL ID 1", "CONFIG SET notify-keyspace-events KA", "CONFIG RESETSTAT", "SLOWLOG RESET",
		} {
			w.wantPrefix(command, "-NOPERM User reports ")
		}
		for _, call := range []string{`"SET","k","w"`, `"PUBLISH","c","m"`} {
			w.wantPrefix("EVAL_RO 'return redis.call("+call+")' 0", "-ERR Write commands are not allowed")
		}
		w.wantAll("MULTI", replyOK, "GET k", replyQueued)
		w.wantPrefix("INCR n", "-NOPERM ")
		w.want("EXEC", refusalOf(errExecAbort))
	}
	m.as(readingUser).want("GET user:1", bulk("{}"))
	m.rows.mu.Lock()
	defer m.rows.mu.Unlock()
	if now := infoOf(m.direct[0], "persistence")["rdb_changes_since_last_save"]; now != changes || m.rows.writes > 0 {
		t.Errorf("the server has %s changes after %s, and rows were written %d times", now, changes, m.rows.writes)
	}
}

// Beside the commands that Redis flags as reads, a read-only user has exactly these.
func TestWhatAReadOnlyUserMayRun(t *testing.T) {
	want := strings.Fields(`acl|cat acl|genpass acl|whoami asking auth client|caching client|capa client|getname
		client|getredir client|id client|info client|no-touch client|reply client|setinfo client|setname client|tracking
		client|trackinginfo cluster|info command command|count command|docs command|getkeys command|getkeysandflags
		command|info command|list discard echo exec function|list hello info lastsave multi ping psubscribe
		pubsub|channels pubsub|numpat pubsub|numsub pubsub|shardchannels pubsub|shardnumsub punsubscribe quit readonly
		readwrite reset role script|exists select ssubscribe subscribe sunsubscribe time unsubscribe unwatch watch`)
	var got []string
	for _, c := range newCommands().list {
		if c.onlyReads && !c.info.Flags.Has(resp.FlagReadonly) && !strings.HasSuffix(c.info.Name, "|help") {
			got = append(got, c.info.Name)
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
	for _, info := range []resp.CommandInfo{
		{Name: "mod.unflagged"},
		{Name: "mod.both", Flags: resp.FlagReadonly | resp.FlagWrite},
		{Name: "mod.connection", Flags: resp.FlagModule, Categories: resp.CategoryConnection},
		{Name: "waitaof", Categories: resp.CategoryConnection},
	} {
		if newLearnedCommand(&info).usual.onlyReads {
			t.Errorf("a read-only user may run %s", info.Name)
		}
	}
}

func TestUsersAreReplacedWhileClientsStay(t *testing.T) {
	t.Parallel()
	leaving := User{Name: "leaving", Password: "l"}
	b := start(t, 1, withUsers("old", writingUser, readingUser, leaving))
	byDefault, demoted, promoted := b.as(User{Name: defaultUser, Password: "old"}), b.as(writingUser), b.as(readingUser)
	removed, unknown := b.as(leaving), b.dial()
	demoted.wantAll("SET k v", replyOK, "MULTI", replyOK, "SET k w", replyQueued)

	if err := b.reload(withUsers("new", User{Name: "app"})); err == nil {
		t.Error("a user without a password was accepted")
	}
	next := []User{{Name: "app", Password: "a2", ReadOnly: true}, {Name: "reports", Password: "r2"}}
	rig.Must(t, b.reload(withUsers("new", next...)))
	onLoops(b.server, func(*worker) bool { return true }) // a slow loop has obeyed too
	removed.closed()
	demoted.wantAll("EXEC", refusalOf(errExecAbort), "GET k", bulk("v"))
	demoted.wantPrefix("SET k w", "-NOPERM ")
	byDefault.want("SET k v", replyOK)
	promoted.want("SET k v", replyOK)
	unknown.wantAll("AUTH old", refusalOf(errWrongPass), "AUTH app a", refusalOf(errWrongPass), "PING", refusalOf(errNoAuth))
	b.as(next[1])
	b.dial().want("AUTH new", replyOK)

	rig.Must(t, b.reload(withUsers("")))
	unknown.await("GET k", bulk("v"))
}
