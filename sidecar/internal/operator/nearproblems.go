package operator

import (
	"fmt"
	"strings"
	"time"

	"ringside/internal/nearcache"
	"ringside/sidecar/admin"
	"ringside/sidecar/topology"
)

// nearWarnings returns this sidecar's warnings about the near cache.
func (r *Reporter) nearWarnings(t *topology.Topology) []admin.Problem {
	all := nearFileWarnings(t.Near(), r.Near.Caches.Loaded().NearSettings(), t.Format())
	all = append(all, nearLeaseWarnings(t.Near(), r.Config.ViewTTL)...)
	for _, record := range t.Near() {
		if err := r.Near.Stalled(record.Kind()); err != nil && !record.Settled() {
			all = append(all, nearStalledWarning(record, err))
		}
	}
	for _, c := range t.Caches {
		if reason := r.Proxy.NearRefusal(c.Name); reason != "" {
			all = append(all, nearRefusalWarning(c.Name, reason))
		}
	}
	return all
}

func nearRefusalWarning(server, reason string) admin.Problem {
	return admin.Problem{
		Kind: admin.CacheRefusesNear, Subject: server, What: "cache server " + server + " refuses the near cache",
		Detail: fmt.Sprintf("reads go on without it, and writes still wait (%s)", reason),
		Cure:   "allow ringside's user HELLO 3, CLIENT TRACKING, GETRANGE, PTTL and PING there, or `ringside near off`",
	}
}

func nearStalledWarning(record topology.Near, obstacle error) admin.Problem {
	cure := "bring back the shard that does not answer"
	if record.Kind() == nearcache.Plain {
		cure = "bring back the cache server or the sidecar that does not answer"
	}
	cure += ", or allow what a server refuses; the change then continues by itself"
	return admin.Problem{
		Kind: admin.NearStalled, Subject: record.Keys.String(),
		What:   fmt.Sprintf("a change of the near cache for %v is stalled", record.Keys),
		Detail: fmt.Sprintf("writes wait %v meanwhile (%v)", record.Writes, obstacle), Cure: cure,
	}
}

// nearFileWarnings compares the settings of a configuration file with the cluster's records. A setting without a record
// is about to get one, unless the cluster has format 1. A record without a setting is what `near set` is for.
func nearFileWarnings(records []topology.Near, file []nearcache.Setting, format int) []admin.Problem {
	if len(file) > 0 && format < topology.Format2 {
		return []admin.Problem{{
			Kind: admin.NearFileDiffers, What: "the configuration file asks for the near cache, which is off",
			Detail: "it needs cluster format 2, and this cluster has format 1",
			Cure:   "run `ringside cluster upgrade`, or take near and near_prefixes out of the file",
		}}
	}
	lease := func(d time.Duration) string {
		if d == 0 {
			return "no lease"
		}
		return "a lease of " + d.String()
	}
	var all []admin.Problem
	for _, r := range records {
		if wanted := leaseIn(file, r.Keys); wanted != 0 && wanted != r.Lease {
			all = append(all, admin.Problem{
				Kind: admin.NearFileDiffers, Subject: r.Keys.String(),
				What:   fmt.Sprintf("the configuration file gives %v a lease of %v in the near cache", r.Keys, wanted),
				Detail: fmt.Sprintf("the cluster's record counts, which has %s", lease(r.Lease)),
				Cure:   fmt.Sprintf("change the file and send SIGHUP, or run `%s`", nearCommand(r.Keys, wanted)),
			})
		}
	}
	return all
}

// nearLeaseWarnings reports the leases that a sidecar with this view_ttl would not have accepted.
func nearLeaseWarnings(records []topology.Near, viewTTL time.Duration) []admin.Problem {
	var all []admin.Problem
	for _, r := range records {
		if r.Lease > viewTTL/2 {
			all = append(all, admin.Problem{
				Kind: admin.NearLeaseLong, Subject: r.Keys.String(),
				What:   fmt.Sprintf("the near cache's lease for %v is above half of view_ttl", r.Keys),
				Detail: fmt.Sprintf("it is %v, and view_ttl is %v", r.Lease, viewTTL),
				Cure:   fmt.Sprintf("run `%s`, or raise view_ttl to %v", nearCommand(r.Keys, viewTTL/2), 2*r.Lease),
			})
		}
	}
	return all
}

// nearCommand returns the shell command that gives some keys a lease, or turns them off if it is 0.
func nearCommand(keys nearcache.Keys, lease time.Duration) string {
	const safe = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789:._-/@+,"
	name := keys.Keyspace + keys.Prefix
	word := name
	if strings.Trim(name, safe) != "" {
		word = "'" + strings.ReplaceAll(name, "'", `'\''`) + "'"
	}
	if strings.HasPrefix(name, "-") {
		word = "-- " + word
	}
	if lease == 0 {
		return "ringside near off " + word
	}
	return fmt.Sprintf("ringside near set %s %v", word, lease)
}
