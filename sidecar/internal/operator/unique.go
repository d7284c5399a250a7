package operator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"ringside/internal/unique"
	"ringside/internal/wait"
	"ringside/shard/origin"
	"ringside/sidecar/admin"
	"ringside/sidecar/topology"
)

// searchLimit bounds one search for duplicates. Two of them fit into a request.
const searchLimit = 20 * time.Second

// Uniques is what an operator sees and chooses of the constraints that cross shards. Set the fields before use. Safe
// for concurrent use.
type Uniques struct {
	Shards  *Shards
	Cluster *unique.Cluster
}

// Tables adds the handler of `table unique`.
func (u *Uniques) Tables(h admin.Tables) admin.Tables {
	h.Unique = u.set
	return h
}

// Verifying has `move verify` search for duplicates too.
func (u *Uniques) Verifying(h admin.Shards) admin.Shards {
	verify := h.Verify
	h.Verify = func(ctx context.Context) (admin.MoveVerification, error) {
		v, err := verify(ctx)
		if err == nil && len(v.Faults) == 0 { // otherwise it is not known which rows count
			u.verify(ctx, &v)
		}
		return v, err
	}
	return h
}

func (u *Uniques) verify(ctx context.Context, v *admin.MoveVerification) {
	t := u.Shards.topology.Current()
	if len(t.Shards) == 1 || t.HomeOwnsAll() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, searchLimit)
	defer cancel()
	indexes, err := u.Cluster.Indexes(u.Cluster.Aside(ctx), t)
	if err != nil {
		v.Faults = append(v.Faults, "the unique indexes could not be listed: "+err.Error())
	}
	for _, index := range indexes {
		if !index.Enforced {
			continue
		}
		switch found, err := u.search(ctx, index); {
		case found != "":
			v.Faults = append(v.Faults, found)
		case err != nil && ctx.Err() != nil:
			v.Unchecked = append(v.Unchecked, index.Index)
		case err != nil:
			v.Faults = append(v.Faults, fmt.Sprintf("%s could not be searched for duplicates: %v", index.Index, err))
		}
	}
	v.Unchecked = slices.Compact(v.Unchecked)
}

// search describes a duplicate, or returns "". It begins again after a cut-over.
func (u *Uniques) search(ctx context.Context, index unique.Index) (string, error) {
	for {
		found, err := u.Cluster.Survey(u.Shards.topology.Current()).FindDuplicate(u.Cluster.Aside(ctx), index)
		if found != nil {
			return fmt.Sprintf("%s does not hold: rows on %s and %s conflict in (%s)=(%s)",
				index.Index, found.Shards[0], found.Shards[1], found.Label, found.Values), nil
		}
		if _, moved := errors.AsType[*unique.MovedError](err); !moved || wait.Sleep(ctx, 100*time.Millisecond) != nil {
			return "", err
		}
	}
}

func (u *Uniques) set(ctx context.Context, want admin.UniqueRequest) (out admin.UniqueChange, err error) {
	if err := u.Shards.requireShards(); err != nil {
		return out, err
	}
	u.Shards.feed.Refresh(ctx)
	t := u.Shards.topology.Current()
	if _, err := topology.SetPerShard(t, want.Index, false); err != nil { // the format comes before the index
		return out, err
	}
	indexes, err := u.Cluster.Indexes(u.Cluster.Aside(ctx), t)
	if err != nil {
		return out, err
	}
	if out.Index, err = resolveIndex(want.Index, *want.PerShard, indexes, t.PerShard()); err != nil {
		return out, err
	}
	indexes = slices.DeleteFunc(indexes, func(index unique.Index) bool { return index.Index != out.Index })
	if out.PerShard = *want.PerShard; out.PerShard {
		if len(indexes) == 0 {
			out.Notes = []string{"no sharded table has such an index without its shard key yet"}
		}
		out.Epoch, err = u.commit(ctx, out.Index, true)
		return out, err
	}
	// The first search spares the writers a rule that cannot last. The second finds what they have added meanwhile.
	if _, err := u.requireNone(ctx, indexes); err != nil {
		return out, err
	}
	if out.Epoch, err = u.commit(ctx, out.Index, false); err != nil {
		return out, err
	}
	complete, err := u.requireNone(ctx, indexes)
	if err != nil && slices.Contains(t.PerShard(), out.Index) {
		_, undone := u.commit(ctx, out.Index, true)
		return out, errors.Join(err, undone)
	}
	if !complete {
		out.Notes = []string{"there was no time to search all rows for duplicates; new ones are refused from now on"}
	}
	return out, err
}

// resolveIndex returns the full name of an index. With future, one that names its schema need not exist yet.
func resolveIndex(name string, future bool, indexes []unique.Index, accepted []string) (string, error) {
	all := slices.Clone(accepted)
	for _, index := range indexes {
		all = append(all, index.Index)
	}
	slices.Sort(all)
	named := slices.DeleteFunc(slices.Compact(all), func(full string) bool {
		_, bare, _ := strings.Cut(full, ".")
		return full != name && bare != name
	})
	switch {
	case len(named) == 1:
		return named[0], nil
	case len(named) > 1:
		return "", &topology.Refusal{Reason: fmt.Sprintf("%s may be %s: give the schema too", name, strings.Join(named, " or "))}
	case future && strings.Contains(name, "."):
		return name, nil
	}
	return "", &topology.Refusal{Reason: "no sharded table has a unique index or an exclusion constraint " + name +
		" that lacks its shard key; name one that is yet to be created with its schema"}
}

// requireNone returns a *topology.Refusal if an index has duplicates, or cannot be enforced.
func (u *Uniques) requireNone(ctx context.Context, indexes []unique.Index) (complete bool, _ error) {
	limited, cancel := context.WithTimeout(ctx, searchLimit)
	defer cancel()
	for _, index := range indexes {
		if index.Obstacle != "" {
			return false, &topology.Refusal{Reason: index.Obstacle + ": " + index.Cure}
		}
		switch found, err := u.search(limited, index); {
		case found != "":
			return false, &topology.Refusal{Reason: found + "; change or delete one of them"}
		case err != nil && limited.Err() != nil:
			return false, ctx.Err()
		case isUniqueRefusal(err):
			return false, &topology.Refusal{Reason: err.Error()}
		case err != nil:
			return false, err
		}
	}
	return true, nil
}

func isUniqueRefusal(err error) bool {
	_, refused := errors.AsType[*origin.UniqueRefusal](err)
	return refused
}

// commit returns when each sidecar that hears from a shard or from the others has had time to learn the change.
func (u *Uniques) commit(ctx context.Context, index string, perShard bool) (epoch uint64, _ error) {
	t, err := u.Shards.Caches.commit(ctx, admin.Change{}, func(t *topology.Topology) (*topology.Topology, error) {
		return topology.SetPerShard(t, index, perShard)
	})
	if err != nil {
		return 0, err
	}
	return t.Epoch, wait.Sleep(ctx, 2*u.Shards.Caches.Config.ViewTTL)
}
