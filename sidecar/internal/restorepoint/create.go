package restorepoint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	"ringside/internal/each"
)

const (
	// Commits across shards wait for at most lockWait in an attempt that fails, and holdLimit in one that has the locks.
	lockWait  = 500 * time.Millisecond
	holdLimit = 2 * time.Second
	attempts  = 3
)

// Database is a shard or the catalog.
type Database struct {
	Shard string // empty for the catalog
	DSN   string
}

func (d Database) String() string {
	if d.Shard == "" {
		return "the catalog"
	}
	return "shard " + d.Shard
}

// Cluster is what gets a restore point.
type Cluster struct {
	Databases []Database // the home shard first
	// Owns says why a shard that stores the encoded topology belongs to another cluster.
	Owns func(topology []byte) error
	// AtRest says why rows may be changing shards, or may have since its first call.
	AtRest func(context.Context) error
}

// Point is the restore point on one server.
type Point struct {
	Databases    []Database
	LSN, WALFile string
	Archived     bool // the server has archive_mode on
}

// Refusal is an error that will not pass until the operator acts.
type Refusal string

func (r Refusal) Error() string { return string(r) }

// PostgreSQL allows 63 bytes. These characters need no quoting in its settings or in a shell.
var namePattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._:-]{0,62}$`)

// CheckName says why name cannot be that of a restore point.
func CheckName(name string) error {
	if namePattern.MatchString(name) {
		return nil
	}
	return fmt.Errorf("%.80q is no name for a restore point: use 1 to 63 letters, digits and . _ : -, "+
		"beginning with a letter or digit", name)
}

// Create makes the restore point, and returns it by server. name must have passed CheckName. After an error the name
// may be used again, unless the error says otherwise.
func Create(ctx context.Context, c Cluster, name string) ([]Point, error) {
	if err := c.AtRest(ctx); err != nil {
		return nil, err
	}
	all := make(sessions, len(c.Databases))
	for i, d := range c.Databases {
		all[i] = &session{Database: d}
		defer all[i].close(ctx)
	}
	if err := all.each(func(s *session) error { return s.open(ctx, c.Owns) }); err != nil {
		return nil, err
	}
	home := all[0]
	if err := home.reserve(ctx, name); err != nil {
		return nil, fmt.Errorf("%v: %w", home, err)
	}
	points, err := all.mark(ctx, name)
	for n := 1; n < attempts && errors.Is(err, errBusy); n++ {
		time.Sleep(lockWait) // the commits that have waited pass
		points, err = all.mark(ctx, name)
	}
	if errors.Is(err, errBusy) && home.unreserve(ctx, name) == nil {
		return nil, err
	}
	if err == nil {
		err = c.AtRest(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("%w; never restore to %s, and try again with another name", err, name)
	}
	return points, nil
}

type sessions []*session

// each calls do for all sessions at once, and returns their errors in one line, each with its database's name.
func (all sessions) each(do func(*session) error) error {
	errs := make([]error, len(all))
	each.Parallel(all, func(i int, s *session) {
		if err := do(s); err != nil {
			errs[i] = fmt.Errorf("%v: %w", s, err)
		}
	})
	var joined error
	for _, err := range errs {
		if joined != nil && err != nil {
			err = fmt.Errorf("%w; %w", joined, err)
		}
		joined = cmp.Or(err, joined)
	}
	return joined
}

// mark is one attempt to lock the decisions and write the points. After errBusy it has written none.
func (all sessions) mark(ctx context.Context, name string) ([]Point, error) {
	ctx, cancel := context.WithTimeout(ctx, holdLimit)
	defer cancel()
	writers := all.onePerServer()
	write := func(s *session) error { return s.write(ctx, name) }
	err := all.each(func(s *session) error { return s.lock(ctx) })
	if err == nil {
		err = writers[1:].each(write)
	}
	if err == nil {
		err = writers[:1].each(write)
	}
	// A session that fails to unlock may have lost its lock before the last point was written.
	if err := cmp.Or(err, all.each(func(s *session) error { return s.unlock(ctx) })); err != nil {
		return nil, err
	}
	points := make([]Point, len(writers))
	for i, w := range writers {
		points[i] = w.point
		for _, s := range all {
			if s.server == w.server {
				points[i].Databases = append(points[i].Databases, s.Database)
			}
		}
	}
	return points, nil
}

// onePerServer returns the first session of each server. The databases of a server share its WAL.
func (all sessions) onePerServer() (first sessions) {
	for _, s := range all {
		if !slices.ContainsFunc(first, func(f *session) bool { return f.server == s.server }) {
			first = append(first, s)
		}
	}
	return first
}
