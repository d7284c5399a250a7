package rows

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"ringside/cache"
	"ringside/ring"
	"ringside/shard/keyspace"
)

// Report is the result of Verifier.Verify.
type Report struct {
	Epoch uint64
	// Seen counts the entries on the cache servers. Complete says that all servers were scanned to the end.
	Seen     int
	Complete bool
	// Fresh, Absent (rightly so) and Stale count the entries that were compared with their rows.
	Fresh, Absent, Stale int
	// Changed entries were written or expired during the check. Superseded ones are not read any more. Unchecked ones
	// could not be compared, for the reasons in Faults.
	Changed, Superseded, Unchecked int
	Faults                         []string
	Entries                        []StaleEntry // all stale ones
	Took                           time.Duration
}

// StaleEntry is a cached row that differs from the row on its shard.
type StaleEntry struct {
	Key, Server, Shard string
	Name               string // of the entry on the server
	Age                time.Duration
	What               string // differs, cached_absent or cached_row
}

// Verify compares a uniform random sample of at most n cached rows with their shards.
func (v *Verifier) Verify(ctx context.Context, n int) Report {
	begun := time.Now()
	out := Report{Epoch: v.backend.current().Epoch}
	samples := v.pick(ctx, n, &out)
	for batch := range slices.Chunk(samples, verifyBatch) {
		if ctx.Err() == nil {
			v.compare(ctx, batch)
		}
	}
	for _, p := range samples {
		count(&out, p)
		if p.fault != nil {
			addFault(&out, p.fault)
		}
	}
	if ctx.Err() != nil {
		addFault(&out, ctx.Err())
	}
	out.Took = time.Since(begun)
	return out
}

func count(out *Report, p *sample) {
	switch p.found {
	case superseded:
		out.Superseded++
	case overwritten:
		out.Changed++
	case fresh:
		out.Fresh++
	case absentOK:
		out.Absent++
	case differs:
		out.Stale++
		out.Entries = append(out.Entries, StaleEntry{
			Key: string(p.key.Text), Server: p.server, Shard: p.place.shard, Name: p.name, Age: p.age(), What: p.what(),
		})
	default:
		out.Unchecked++
	}
}

// maxFaults limits the distinct errors in a Report.
const maxFaults = 10

func addFault(out *Report, err error) {
	if text := err.Error(); len(out.Faults) < maxFaults && !slices.Contains(out.Faults, text) {
		out.Faults = append(out.Faults, text)
	}
}

// scanTimeout bounds the scan of all entry names.
const scanTimeout = 15 * time.Second

// pick scans the names of all entries and keeps n of the live ones by reservoir sampling. It filters before it samples,
// because most entries may be superseded after a ring change.
func (v *Verifier) pick(ctx context.Context, n int, out *Report) []*sample {
	ctx, cancel := context.WithTimeout(ctx, scanTimeout)
	defer cancel()
	var kept []*sample
	hasher := ring.NewHasher()
	out.Complete = true
	t := v.backend.current()
	for i := range t.Caches {
		c := &t.Caches[i]
		if c.RunID == "" {
			continue // readers do not use this server
		}
		for cursor := uint64(0); ; {
			names, next, err := v.servers.Scan(ctx, c.Name, c.RunID, cursor)
			if err != nil {
				addFault(out, err)
				out.Complete = false
				break
			}
			for _, name := range names {
				if _, _, key, ok := cache.ParseName(name); !ok || strings.HasPrefix(key, keyspace.Reserved) {
					continue // a token or a result is no row
				}
				out.Seen++
				p := &sample{server: c.Name, runID: c.RunID, name: name}
				if !v.isLive(hasher, p) {
					out.Superseded++
				} else if len(kept) < n {
					kept = append(kept, p)
				} else if at := rand.IntN(out.Seen - out.Superseded); at < n {
					kept[at] = p
				}
			}
			if cursor = next; cursor == 0 {
				break
			}
		}
	}
	return kept
}

// what returns the value of StaleEntry.What.
func (p *sample) what() string {
	switch {
	case cache.Kind(p.before) == cache.KindAbsent:
		return "cached_absent"
	case !p.row.Found:
		return "cached_row"
	}
	return "differs"
}
