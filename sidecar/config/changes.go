package config

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"ringside/internal/each"
)

// Changed is ChangedIn for a cluster that has exactly the servers that c lists.
func (c *Config) Changed(next *Config) ([]string, error) { return c.ChangedIn(c.Servers(), next) }

// ChangedIn returns what differs between the configuration that is in use and one that is to take its place while the
// sidecar runs: the paths of its values, such as "limits.pipeline". The error names what cannot be changed so, at its
// place in next; it is one line, and nothing of next may be used then.
//
// What can be changed are limits, but for those of the shards' queues; of redis the logins and max_clients; the admin
// port's tokens; gossip.keys; catalog.dsn; default_cache; log.level and log.slow_requests; of postgres the users,
// max_clients and the certificate; the entries of servers, as changedShards and changedCaches say; and of the keyspaces
// ttl, negative_ttl, sql_reads, near and sharded; near_prefixes, near_writes and near_scripts. A value that names a
// certificate counts as changed if that file holds another. The caller must check sharded against the cluster's tables,
// and connection strings against its databases.
// A keyspace can be added, but not taken away: its rows would become plain keys under the hands of those who use them.
func (c *Config) ChangedIn(cluster Servers, next *Config) ([]string, error) {
	var all, refused []string
	differences("", reflect.ValueOf(*c), reflect.ValueOf(*next), &all)
	all = slices.DeleteFunc(all, isInNamedList)
	encrypted := len(c.Gossip.Keys) > 0 && len(next.Gossip.Keys) > 0 // keys can be changed, but not be begun or ended with
	cataloged := c.Catalog.DSN != "" && next.Catalog.DSN != ""       // likewise
	for _, path := range all {
		if !changeable(path) || strings.HasPrefix(path, "gossip.keys") && !encrypted || path == "catalog.dsn" && !cataloged {
			refused = append(refused, path)
		}
	}
	add := func(changed, bad []string) { all, refused = append(all, changed...), append(refused, bad...) }
	add(changedCaches(c.Caches, next.Caches, cluster.Caches))
	add(changedShards(c.Shards, next.Shards, cluster.Shards))
	add(changedKeyspaces(c.Keyspaces, next.Keyspaces))
	if certificateRenewed(c.Postgres, next.Postgres) && !slices.Contains(all, "postgres.tls.cert") {
		all = append(all, "postgres.tls.cert")
	}
	all = each.AppendNew(all, next.sources.renewedSince(c.sources)...)
	if len(refused) == 0 {
		return all, nil
	}
	cure := "restart it"
	if len(c.Gossip.Keys) == 0 && len(next.Gossip.Keys) > 0 {
		cure = "restart every sidecar with gossip.encryption: accept, then with send, then with require"
	}
	at, _, _ := strings.Cut(refused[0], " ")
	return nil, next.At(at, fmt.Errorf("%s cannot be changed while the sidecar runs: %s; everything stays as it was",
		strings.Join(refused, ", "), cure))
}

// isInNamedList reports whether a path leads into a list whose entries are compared by name, not by position.
func isInNamedList(path string) bool {
	key, _, _ := strings.Cut(path, "[")
	return key == "caches" || key == "shards" || key == "keyspaces"
}

func changeable(path string) bool {
	switch path {
	case "limits.shard_queue", "limits.shard_queue_wait", "limits.shard_connect_timeout", "limits.shard_read_timeout", "limits.shard_write_timeout",
		"limits.shard_lock_timeout":
		return false
	case "redis.max_clients", "log.level", "log.slow_requests", "postgres.max_clients", "postgres.tls.cert",
		"postgres.tls.key", "near_writes", "near_scripts", "redis.password", "admin.token", "admin.metrics_token",
		"catalog.dsn":
		return true
	}
	return strings.HasPrefix(path, "limits.") || strings.HasPrefix(path, "gossip.keys") ||
		strings.HasPrefix(path, "postgres.users") || strings.HasPrefix(path, "near_prefixes") ||
		strings.HasPrefix(path, "redis.users") || strings.HasPrefix(path, "default_cache.") ||
		path == "twemproxy" || // it is removed after the adoption. Like the next two, it is only for a new cluster
		strings.HasPrefix(path, "postgres.cached_tables") || path == "postgres.cache_new_tables"
}

// differences collects the paths of the values that differ. A list that has another length differs as a whole.
func differences(path string, a, b reflect.Value, all *[]string) {
	differ := func() { *all = append(*all, path) }
	switch a.Kind() {
	case reflect.Struct:
		for _, key := range keysOf(a.Type()) {
			differences(join(path, key.name), a.FieldByIndex(key.index), b.FieldByIndex(key.index), all)
		}
	case reflect.Slice:
		if a.Len() != b.Len() {
			differ()
			return
		}
		for i := range a.Len() {
			differences(path+"["+strconv.Itoa(i)+"]", a.Index(i), b.Index(i), all)
		}
	case reflect.Pointer:
		if a.IsNil() != b.IsNil() {
			differ()
		} else if !a.IsNil() {
			differences(path, a.Elem(), b.Elem(), all)
		}
	default:
		if !a.Equal(b) {
			differ()
		}
	}
}

// changedKeyspaces compares by name. refused are the paths, in the order of next, that cannot be changed.
func changedKeyspaces(before, next []Keyspace) (changed, refused []string) {
	for i, k := range next {
		path := fmt.Sprintf("keyspaces[%d]", i)
		at := slices.IndexFunc(before, func(b Keyspace) bool { return b.Name == k.Name })
		if at < 0 {
			changed = append(changed, path)
			continue
		}
		var fields []string
		differences(path, reflect.ValueOf(before[at]), reflect.ValueOf(k), &fields)
		for _, f := range fields {
			if slices.Contains([]string{".ttl", ".negative_ttl", ".sharded", ".sql_reads", ".near"}, f[len(path):]) {
				changed = append(changed, f)
			} else {
				refused = append(refused, f)
			}
		}
	}
	for _, b := range before {
		if !slices.ContainsFunc(next, func(k Keyspace) bool { return k.Name == b.Name }) {
			refused = append(refused, fmt.Sprintf("keyspaces (%s is missing)", b.Name))
		}
	}
	return changed, refused
}
