package config

import (
	"reflect"
	"strings"
	"testing"
)

// reference is what users copy from.
const reference = "../../docs/ringside.yaml"

// withoutDefault are the settings for which the reference shows an example, because they have no default or depend on the machine.
var withoutDefault = []string{
	"name", "data_dir", "redis.password", "admin.token", "gossip.advertise", "gossip.join", "gossip.keys", "catalog", "default_cache", "caches", "shards", "keyspaces",
	"databases", "postgres", "near_prefixes", "redis.users", "admin.metrics_token", "twemproxy",
}

func loadReference(t *testing.T) *Config {
	t.Helper()
	env := map[string]string{
		"REDIS_PASSWORD": "a", "RINGSIDE_TOKEN": "b", "GOSSIP_KEY": "MDEyMzQ1Njc4OWFiY2RlZg==", "CACHE_PASSWORD": "c", "C1_PASSWORD": "d",
		"APP_PASSWORD": "e", "S2_DSN": "postgres://ringside@pg-2:5432/app",
		"REPORTS_PASSWORD": "f", "METRICS_TOKEN": "g", "SENTINEL_PASSWORD": "h",
	}
	c, err := Load(reference, func(name string) string { return env[name] })
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestReferenceHasEveryKey(t *testing.T) {
	c := loadReference(t)
	var look func(typ reflect.Type, path string)
	look = func(typ reflect.Type, path string) {
		switch typ.Kind() {
		case reflect.Struct:
			for _, key := range keysOf(typ) {
				if key.name != "tls" { // the files that it names would have to exist
					look(typ.FieldByIndex(key.index).Type, join(path, key.name))
				}
			}
			return
		case reflect.Pointer:
			look(typ.Elem(), path)
			return
		case reflect.Slice:
			path += "[0]"
			if typ.Elem().Kind() == reflect.Struct {
				look(typ.Elem(), path)
				return
			}
		}
		// An entry has either addr or sentinel, so the second one shows the latter.
		path = strings.Replace(path, "caches[0].sentinel", "caches[1].sentinel", 1)
		if _, ok := c.found[path]; !ok {
			t.Errorf("%s does not show %s", reference, path)
		}
	}
	look(reflect.TypeFor[Config](), "")
}

func TestReferenceShowsTheDefaults(t *testing.T) {
	var compare func(got, want reflect.Value, path string)
	compare = func(got, want reflect.Value, path string) {
		for _, example := range withoutDefault {
			if path == example {
				return
			}
		}
		if got.Kind() != reflect.Struct {
			if !reflect.DeepEqual(got.Interface(), want.Interface()) {
				t.Errorf("%s says %s: %v, the default is %v", reference, path, got.Interface(), want.Interface())
			}
			return
		}
		for _, key := range keysOf(got.Type()) {
			compare(got.FieldByIndex(key.index), want.FieldByIndex(key.index), join(path, key.name))
		}
	}
	c := loadReference(t)
	compare(reflect.ValueOf(*c), reflect.ValueOf(*Default()), "")

	postgres := Postgres{Database: c.Postgres.Database, Users: c.Postgres.Users, CachedTables: c.Postgres.CachedTables}
	setPostgresDefaults(&postgres)
	compare(reflect.ValueOf(*c.Postgres), reflect.ValueOf(postgres), "postgres (section)")

	// What a list's elements have by default.
	var cache Cache
	var shard Shard
	var ks Keyspace
	cache.setDefaults()
	shard.setDefaults()
	ks.setDefaults()
	if c.Caches[0].Weight != cache.Weight || c.Shards[0].Weight != shard.Weight || c.Shards[0].MaxConnections != shard.MaxConnections ||
		c.Keyspaces[0].Value != ks.Value {
		t.Errorf("%s shows other defaults for caches, shards or keyspaces than the program has", reference)
	}
}
