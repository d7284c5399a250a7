package fleetinfo

import (
	"slices"
	"strings"
	"testing"
)

// unknown stands for a server that did not answer, and for a field that is left out.
const unknown = "(unknown)"

// fleetWith returns one server for each value.
func fleetWith(name string, values []string) []Fields {
	fleet := make([]Fields, len(values))
	for i, value := range values {
		if value != unknown {
			fleet[i] = Fields{name: value}
		}
	}
	return fleet
}

func valueOf(fields []Field, name string) string {
	if i := slices.IndexFunc(fields, func(f Field) bool { return f.Name == name }); i >= 0 {
		return fields[i].Value
	}
	return unknown
}

func TestCombining(t *testing.T) {
	for _, c := range []struct {
		name   string
		values []string
		want   string
	}{
		{"used_memory", []string{"100", "23"}, "123"},
		{"used_memory", []string{"100", unknown}, unknown},
		{"used_memory", []string{"100", "much"}, unknown},
		{"used_memory", nil, unknown},
		{"evicted_keys", []string{"0", "7", "1"}, "8"},
		{"expired_keys", []string{unknown, "0"}, unknown},
		{"maxmemory", []string{"100", "200"}, "300"},
		{"maxmemory", []string{"100", "0"}, "0"},
		{"maxmemory_policy", []string{"noeviction", "noeviction"}, "noeviction"},
		{"maxmemory_policy", []string{"noeviction", "volatile-ttl"}, "volatile-ttl"},
		{"maxmemory_policy", []string{"volatile-lru", "allkeys-random", "noeviction"}, "allkeys-random"},
		{"maxmemory_policy", []string{"allkeys-lru", "allkeys-lfu"}, "allkeys-lfu"},
		{"maxmemory_policy", []string{"volatile-lru", "yet-unheard-of"}, "yet-unheard-of"},
		{"maxmemory_policy", []string{"noeviction", unknown}, unknown},
		{"aof_enabled", []string{"1", "0"}, "0"},
		{"aof_enabled", []string{"1", "1"}, "1"},
		{"rdb_bgsave_in_progress", []string{"0", "1"}, "1"},
		{"rdb_last_save_time", []string{"1000", "999"}, "999"},
		{"aof_last_write_status", []string{"ok", "err"}, "err"},
		{"aof_last_write_status", []string{"ok", "ok"}, "ok"},
		{"maxmemory-policy", []string{"noeviction", "allkeys-lru"}, "allkeys-lru"},
		{"appendonly", []string{"yes", "no"}, "no"},
		{"appendonly", []string{"yes", "yes"}, "yes"},
		{"appendfsync", []string{"always", "everysec"}, "everysec"},
		{"save", []string{"60 1", ""}, ""},
		{"save", []string{"60 1", "60 1"}, "60 1"},
		{"save", []string{"60 1", "300 10"}, unknown},
		{"hash-max-listpack-entries", []string{"128", "128"}, "128"},
		{"hash-max-listpack-entries", []string{"128", "512"}, unknown},
		{"notify-keyspace-events", []string{"xE", "xE"}, "xE"},
		{"notify-keyspace-events", []string{"AKE", "gxE"}, "gxE"},
		{"notify-keyspace-events", []string{"AKE", "AEm"}, "AE"},
		{"notify-keyspace-events", []string{"AKE", ""}, ""},
		{"requirepass", []string{"secret"}, unknown},
		{"masterauth", []string{"secret"}, unknown},
		{"dir", []string{"/data"}, unknown},
		{"replicaof", []string{"host 1"}, unknown},
	} {
		for range 2 {
			fleet := fleetWith(c.name, c.values)
			all := slices.Concat(Memory(fleet, fleet), Persistence(fleet), Stats(fleet, fleet), Settings(fleet))
			if got := valueOf(all, c.name); got != c.want {
				t.Errorf("%s of %q: %q, want %q", c.name, c.values, got, c.want)
			}
			slices.Reverse(c.values)
		}
	}
}

func TestMemoryHasTheHoldersPolicy(t *testing.T) {
	queues := Parse("# Memory\r\nused_memory:1024\r\nmaxmemory_policy:noeviction\r\n")
	cache := Parse("# Memory\r\nused_memory:512\r\nmaxmemory_policy:allkeys-lru\r\n")
	got := Memory([]Fields{queues, cache}, []Fields{queues})
	want := []Field{{"used_memory", "1536"}, {"used_memory_human", "1.50K"}, {"maxmemory_policy", "noeviction"}}
	if !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
	if got := Memory([]Fields{queues, nil}, []Fields{queues}); !slices.Equal(got, want[2:]) {
		t.Errorf("while another server is away: %v", got)
	}
}

func TestHuman(t *testing.T) {
	for bytes, want := range map[int64]string{
		0: "0B", 1023: "1023B", 1024: "1.00K", 966032: "943.39K", 12431360: "11.86M", 25273536512: "23.54G",
		1 << 40: "1.00T", 1 << 60: "1024.00P",
	} {
		if got := human(bytes); got != want {
			t.Errorf("%d: %s, want %s", bytes, got, want)
		}
	}
}

func TestLowestVersion(t *testing.T) {
	for versions, want := range map[string]string{
		"": "", ",": "", "8.0.1": "8.0.1", "8.0.1,,7.2.4": "7.2.4", "7.0.15,7.0.9": "7.0.9", "10.0.0,9.1.0": "9.1.0",
	} {
		if got := LowestVersion(strings.Split(versions, ",")); got != want {
			t.Errorf("%q: %q, want %q", versions, got, want)
		}
	}
}

func TestSettingsInInfo(t *testing.T) {
	info := Parse("maxmemory:5\r\nmaxmemory_policy:allkeys-lfu\r\naof_enabled:1\r\nconfig_file:/etc/redis.conf\r\n")
	got := Settings([]Fields{SettingsIn(info)})
	want := []Field{{"maxmemory", "5"}, {"maxmemory-policy", "allkeys-lfu"}, {"appendonly", "yes"}}
	if !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
	if got := Settings([]Fields{SettingsIn(nil)}); got != nil {
		t.Errorf("of a server that did not answer: %v", got)
	}
}

func TestKeyspaceOfAServer(t *testing.T) {
	for _, c := range []struct {
		info  string
		want  Keyspace
		known bool
	}{
		{"# Keyspace\r\ndb1:keys=3,expires=2,avg_ttl=10\r\n", Keyspace{3, 2, 10}, true},
		{"# Keyspace\r\ndb1:keys=3,expires=2,avg_ttl=10,subexpiry=0\r\n", Keyspace{3, 2, 10}, true},
		{"# Keyspace\r\ndb10:keys=3,expires=2,avg_ttl=10\r\n", Keyspace{}, true},
		{"# Keyspace\r\ndb1:many\r\n", Keyspace{}, false},
		{"# Server\r\n", Keyspace{}, false},
	} {
		if got, known := Parse(c.info).Keyspace(1); got != c.want || known != c.known {
			t.Errorf("%q: %v, %v", c.info, got, known)
		}
	}
}

func TestKeyspaceArithmetic(t *testing.T) {
	for i, c := range []struct{ got, want Keyspace }{
		{Keyspace{5, 1, 100}.Plus(Keyspace{5, 3, 200}), Keyspace{10, 4, 175}},
		{Keyspace{5, 0, 0}.Plus(Keyspace{}), Keyspace{5, 0, 0}},
		{Keyspace{5, 2, 100}.Without(3, 1), Keyspace{2, 1, 100}},
		{Keyspace{5, 1, 100}.Without(1, 1), Keyspace{4, 0, 0}},
		{Keyspace{5, 4, 100}.Without(3, 0), Keyspace{2, 2, 100}},
		{Keyspace{1, 1, 100}.Without(2, 2), Keyspace{}},
	} {
		if c.got != c.want {
			t.Errorf("case %d: %v, want %v", i, c.got, c.want)
		}
	}
}
