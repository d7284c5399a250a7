package topology

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"ringside/internal/each"
)

// MarkerName is the key on each cache server under which it keeps what it knows of the ring itself. Only sidecars write it.
const MarkerName = "rs:ring"

// CarryPrefix begins the names of the leases on new owners under which keys are carried over; the key follows. Whoever has found that a key is not
// on its former owner removes its lease on the new one before he uses it there: what a carrier has read before can then not be put there any more.
const CarryPrefix = "rs:carry:"

// Step is how far the hand-over of plain keys has come on the server that lost them. The server's own marker decides it, as a shard's view
// decides for its rows.
type Step uint8

// The steps. A hand-over only goes forward, and ends in Handed or in Cancelled.
const (
	// Open: the former owner still serves the vnodes that it has lost.
	Open Step = iota
	// Held: nobody may touch them, for a moment, until all sidecars have seen it.
	Held
	// Handed: the new owners serve. In format 2 they have all keys by then; in format 1 what a key's new owner does
	// not have is looked for on the former one first.
	Handed
	// Cancelled, of format 2: the former owner serves again, and this hand-over never comes to Handed.
	Cancelled
)

var stepNames = [...]string{Open: "open", Held: "held", Handed: "handed", Cancelled: "cancelled"}

func (s Step) String() string {
	if int(s) < len(stepNames) {
		return stepNames[s]
	}
	return fmt.Sprintf("step(%d)", uint8(s))
}

// Marker is what a cache server says of the ring: "12 9:handed 12:open". In format 2 it goes on with
// " id=9f86d081884c7d65 as=c1 of=catalog ring=60303ae22b998861 found=1", which sidecars of format 1 cannot read: they
// do not use the server. In format 3, the id and the scope end as in "+format3", so that sidecars of format 2
// take the server for another cluster's. From format 4 on they end as in "-format4", for the sidecars of format 3.
type Marker struct {
	// Epoch: a sidecar whose topology is older may not use the server for plain keys.
	Epoch uint64
	// Steps by the Since of each hand-over from this server.
	Steps map[uint64]Step
	// Cluster is the id of the cluster that the server belongs to, Server its name there.
	Cluster, Server string
	// Scope says which starting sidecars may take Cluster for their own id; see the package sidecar.
	Scope string
	// Ring is the RingDigest of the latest topology by which the marker was written.
	Ring string
	// Found: the server came with keys.
	Found bool
	// Format is the cluster's from format 3 on, and 0 before; see Identity.
	Format int
}

// formatSuffix returns the end of a marker's id and scope.
func formatSuffix(format int) string {
	switch {
	case format < Format3:
		return ""
	case format == Format3:
		return "+format3"
	}
	return "-format" + strconv.Itoa(format)
}

// parseMarkerID splits a marker's id into the cluster's id and the format. It leaves the suffix of a later format than
// this build knows in the id, so that the server counts as another cluster's.
func parseMarkerID(text string) (cluster string, format int, err error) {
	for format := Format3; format <= NewestFormat; format++ {
		if cluster, found := strings.CutSuffix(text, formatSuffix(format)); found && cluster != "" {
			return cluster, format, nil
		}
	}
	if strings.Contains(text, "+format") || strings.HasPrefix(text, "-format") {
		return "", 0, errMarker
	}
	return text, 0, nil
}

// Identity returns what a marker that has a Cluster says of it.
func (m Marker) Identity() Identity { return Identity{Format: max(m.Format, Format2), ID: m.Cluster} }

// Raised returns m as the marker of a cluster that has at least this format.
func (m Marker) Raised(format int) Marker {
	if format >= Format3 {
		m.Format = max(m.Format, format)
	}
	return m
}

var errMarker = errors.New("the marker on the cache server is broken")

// ParseMarker reads what String made. An empty text is the marker of a server that knows nothing yet.
func ParseMarker(text string) (Marker, error) {
	m := Marker{Steps: map[uint64]Step{}}
	if text == "" {
		return m, nil
	}
	fields := strings.Split(text, " ")
	var err error
	if m.Epoch, err = strconv.ParseUint(fields[0], 10, 64); err != nil {
		return Marker{}, errMarker
	}
	for _, f := range fields[1:] {
		if key, value, ok := strings.Cut(f, "="); ok {
			switch key {
			case "id":
				if m.Cluster, m.Format, err = parseMarkerID(value); err != nil {
					return Marker{}, err
				}
			case "as":
				m.Server = value
			case "of":
				m.Scope = strings.TrimSuffix(value, formatSuffix(m.Format))
			case "ring":
				m.Ring = value
			case "found":
				m.Found = true
			}
			continue
		}
		number, name, ok := strings.Cut(f, ":")
		since, err := strconv.ParseUint(number, 10, 64)
		step := slices.Index(stepNames[:], name)
		if !ok || err != nil || step < 0 {
			return Marker{}, errMarker
		}
		m.Steps[since] = Step(step)
	}
	return m, nil
}

func (m Marker) String() string {
	var b strings.Builder
	b.WriteString(strconv.FormatUint(m.Epoch, 10))
	order := slices.Sorted(maps.Keys(m.Steps))
	for _, since := range order {
		fmt.Fprintf(&b, " %d:%s", since, m.Steps[since])
	}
	if m.Cluster != "" {
		suffix := formatSuffix(m.Format)
		fmt.Fprintf(&b, " id=%s as=%s of=%s", m.Cluster+suffix, m.Server, m.Scope+suffix)
		if m.Ring != "" {
			b.WriteString(" ring=" + m.Ring)
		}
		if m.Found {
			b.WriteString(" found=1")
		}
	}
	return b.String()
}

// Of reports whether the marker is one of that cluster's. One without an id is of format 1, and so of the cluster only
// if that had format 1 at the marker's epoch.
func (m Marker) Of(cluster Identity) bool {
	if m.Cluster != "" {
		return m.Cluster == cluster.ID
	}
	return m.Epoch > 0 && (cluster.Format == Format1 || m.Epoch < cluster.Upgraded)
}

// Caller is what a sidecar's connection to a cache server says of itself, by its name (CLIENT SETNAME): by which topology it sends plain
// keys, and which hand-overs it has seen held. The server's CLIENT LIST is thus the roll call of all who may still write there.
type Caller struct {
	Sidecar string
	Epoch   uint64
	Held    []uint64 // Since of each hand-over, ascending
}

const callerPrefix = "ringside"

// Name is the connection's name: "ringside:12:9,12:app-1". What no connection name may hold is replaced.
func (c Caller) Name() string {
	held := each.Map(c.Held, func(since uint64) string { return strconv.FormatUint(since, 10) })
	name := strings.Map(func(r rune) rune {
		if r <= ' ' || r > '~' {
			return '_'
		}
		return r
	}, c.Sidecar)
	return fmt.Sprintf("%s:%d:%s:%s", callerPrefix, c.Epoch, strings.Join(held, ","), name)
}

// ParseCaller reads a connection's name; false: it is not one of ours.
func ParseCaller(name string) (Caller, bool) {
	parts := strings.SplitN(name, ":", 4)
	if len(parts) != 4 || parts[0] != callerPrefix {
		return Caller{}, false
	}
	c := Caller{Sidecar: parts[3]}
	var err error
	if c.Epoch, err = strconv.ParseUint(parts[1], 10, 64); err != nil {
		return Caller{}, false
	}
	for text := range strings.SplitSeq(parts[2], ",") {
		if text == "" {
			continue
		}
		since, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			return Caller{}, false
		}
		c.Held = append(c.Held, since)
	}
	return c, true
}

// Hinders reports whether a connection keeps a hand-over from going on to step: it may still send plain keys by what counted before.
func (c Caller) Hinders(h Handover, step Step) bool {
	switch step {
	case Open, Held:
		return c.Epoch < h.Since
	}
	return c.Epoch < h.Since || !slices.Contains(c.Held, h.Since)
}
