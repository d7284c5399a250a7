package fleetinfo

import (
	"cmp"
	"maps"
	"strconv"

	"ringside/internal/redisinfo"
)

// Fields are one server's values by name, from INFO or from CONFIG GET. nil stands for a server that did not answer.
type Fields map[string]string

// Field is one combined value.
type Field struct{ Name, Value string }

// Parse reads the answer to INFO. A section's heading is kept as a name without a value.
func Parse(info string) Fields { return maps.Collect(redisinfo.Fields(info)) }

// listed is a name that may be passed on, and how its values are combined.
type listed struct {
	name string
	rule rule
}

// combine returns those of the listed fields that are known.
func combine(servers []Fields, list ...listed) []Field {
	var known []Field
	for _, l := range list {
		if value, ok := l.of(servers); ok {
			known = append(known, Field{l.name, value})
		}
	}
	return known
}

func (l listed) of(servers []Fields) (string, bool) {
	if len(servers) == 0 {
		return "", false
	}
	values := make([]string, len(servers))
	for i, server := range servers {
		var ok bool
		if values[i], ok = server[l.name]; !ok {
			return "", false
		}
	}
	return l.rule(values)
}

// Memory returns the section of that name. The amounts are those of the fleet. The policy, the ratios and the numbers
// of scripts are those of the holders: the servers that have the client's keys.
func Memory(fleet, holders []Fields) []Field {
	var section []Field
	amounts := combine(fleet,
		listed{"used_memory", sum},
		listed{"used_memory_rss", sum},
		listed{"used_memory_peak", sum},
		listed{"maxmemory", sumOfLimits})
	for _, f := range amounts {
		bytes, _ := strconv.ParseInt(f.Value, 10, 64) // the rules have written it
		section = append(section, f, Field{f.Name + "_human", human(bytes)})
	}
	section = append(section, combine(holders,
		listed{"maxmemory_policy", leastSafePolicy},
		listed{"number_of_cached_scripts", highest},
		listed{"number_of_functions", highest},
		listed{"number_of_libraries", highest},
		listed{"total_system_memory", same},
		listed{"mem_fragmentation_ratio", same},
		listed{"allocator_frag_ratio", same},
		listed{"allocator_rss_ratio", same},
		listed{"rss_overhead_ratio", same})...)
	return append(section, combine(fleet,
		listed{"used_memory_overhead", sum},
		listed{"used_memory_startup", sum},
		listed{"used_memory_dataset", sum},
		listed{"used_memory_lua", sum},
		listed{"used_memory_scripts", sum},
		listed{"used_memory_scripts_eval", sum},
		listed{"used_memory_functions", sum},
		listed{"used_memory_vm_eval", sum},
		listed{"used_memory_vm_functions", sum},
		listed{"used_memory_vm_total", sum},
		listed{"allocator_allocated", sum},
		listed{"allocator_active", sum},
		listed{"allocator_resident", sum},
		listed{"allocator_frag_bytes", sum},
		listed{"allocator_rss_bytes", sum},
		listed{"rss_overhead_bytes", sum},
		listed{"mem_fragmentation_bytes", sum},
		listed{"mem_not_counted_for_evict", sum},
		listed{"mem_replication_backlog", sum},
		listed{"mem_total_replication_buffers", sum},
		listed{"mem_clients_slaves", sum},
		listed{"mem_clients_normal", sum},
		listed{"mem_aof_buffer", sum},
		listed{"mem_allocator", same},
		listed{"active_defrag_running", highest},
		listed{"lazyfree_pending_objects", sum},
		listed{"lazyfreed_objects", sum})...)
}

// human writes an amount of memory as Redis does.
func human(bytes int64) string {
	const units = "KMGTP"
	if bytes < 1024 {
		return strconv.FormatInt(bytes, 10) + "B"
	}
	amount, unit := float64(bytes)/1024, 0
	for amount >= 1024 && unit < len(units)-1 {
		amount, unit = amount/1024, unit+1
	}
	return strconv.FormatFloat(amount, 'f', 2, 64) + units[unit:unit+1]
}

// Persistence returns the section of that name, without loading.
func Persistence(holders []Fields) []Field {
	status := firstOf("err", "ok")
	return combine(holders,
		listed{"rdb_changes_since_last_save", sum},
		listed{"rdb_bgsave_in_progress", highest},
		listed{"rdb_last_save_time", lowest},
		listed{"rdb_last_bgsave_status", status},
		listed{"aof_enabled", lowest},
		listed{"aof_rewrite_in_progress", highest},
		listed{"aof_rewrite_scheduled", highest},
		listed{"aof_last_bgrewrite_status", status},
		listed{"aof_last_write_status", status},
		listed{"rdb_saves", sum},
		listed{"rdb_last_bgsave_time_sec", highest},
		listed{"rdb_current_bgsave_time_sec", highest},
		listed{"rdb_last_cow_size", highest},
		listed{"aof_rewrites", sum},
		listed{"aof_last_rewrite_time_sec", highest},
		listed{"aof_current_rewrite_time_sec", highest},
		listed{"aof_last_cow_size", highest},
		listed{"aof_current_size", sum},
		listed{"aof_base_size", sum},
		listed{"aof_pending_rewrite", highest},
		listed{"aof_buffer_length", sum},
		listed{"aof_pending_bio_fsync", sum},
		listed{"aof_delayed_fsync", sum},
		listed{"module_fork_in_progress", highest},
		listed{"module_fork_last_cow_size", highest})
}

// Stats returns the fields of that section which are not about clients' traffic: that would count the sidecars' own.
// Sidecars subscribe on every server, so each has all channels.
func Stats(fleet, holders []Fields) []Field {
	return append(combine(fleet,
		listed{"expired_keys", sum},
		listed{"evicted_keys", sum},
		listed{"keyspace_hits", sum},
		listed{"keyspace_misses", sum},
	), combine(holders,
		listed{"pubsub_channels", highest},
		listed{"pubsub_patterns", highest},
		listed{"total_net_repl_input_bytes", sum},
		listed{"total_net_repl_output_bytes", sum},
		listed{"sync_full", sum},
		listed{"sync_partial_ok", sum},
		listed{"sync_partial_err", sum},
		listed{"expired_stale_perc", same},
		listed{"expired_time_cap_reached_count", sum},
		listed{"evicted_clients", sum},
		listed{"latest_fork_usec", highest},
		listed{"total_forks", sum},
		listed{"active_defrag_hits", sum},
		listed{"active_defrag_misses", sum},
		listed{"active_defrag_key_hits", sum},
		listed{"active_defrag_key_misses", sum},
	)...)
}

// Replication returns that section of one server. Of a server that did not answer it has only the role, without which
// some libraries give up a connection.
func Replication(server Fields) []Field {
	section := []Field{{"role", cmp.Or(server["role"], "master")}}
	names := []string{
		"master_host", "master_port", "master_link_status", "master_last_io_seconds_ago", "master_sync_in_progress",
		"slave_repl_offset", "slave_priority", "slave_read_only", "connected_slaves", "min_slaves_good_slaves",
	}
	replicas, _ := strconv.Atoi(server["connected_slaves"]) // 0 if it is unknown
	for i := range min(replicas, len(server)) {
		names = append(names, "slave"+strconv.Itoa(i))
	}
	for _, name := range append(names, "master_failover_state", "master_replid", "master_replid2", "master_repl_offset",
		"second_repl_offset", "repl_backlog_active", "repl_backlog_size", "repl_backlog_first_byte_offset",
		"repl_backlog_histlen") {
		if value, known := server[name]; known {
			section = append(section, Field{name, value})
		}
	}
	return section
}
