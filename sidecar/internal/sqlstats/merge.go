package sqlstats

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
)

// Merge adds up the counts, users, pools and connections of several event loops. Of a user's SessionMode, the last
// counts.
func Merge(parts []Snapshot) Snapshot {
	type poolKey struct{ shard, user string }
	out := Snapshot{Limits: map[string]int{}}
	users, pools := map[string]User{}, map[poolKey]Pool{}
	for _, part := range parts {
		addNumbers(reflect.ValueOf(&out.Total).Elem(), reflect.ValueOf(part.Total))
		for _, u := range part.Users {
			u.Clients, u.Waiting = u.Clients+users[u.Name].Clients, u.Waiting+users[u.Name].Waiting
			users[u.Name] = u
		}
		for _, p := range part.Pools {
			key := poolKey{p.Shard, p.User}
			sum := Snapshot{Pools: []Pool{pools[key], p}}.Sum(AllPools)
			sum.Shard, sum.User, sum.Refusal = p.Shard, p.User, cmp.Or(p.Refusal, pools[key].Refusal)
			sum.Fails = p.Fails || pools[key].Fails
			pools[key] = sum
		}
		for shard, limit := range part.Limits { // each loop could have all of them
			out.Limits[shard] = max(out.Limits[shard], limit)
		}
		out.Clients, out.Sessions = append(out.Clients, part.Clients...), append(out.Sessions, part.Sessions...)
	}
	for _, limit := range out.Limits {
		out.SessionLimit += limit
	}
	out.Users = slices.SortedFunc(maps.Values(users), func(a, b User) int { return cmp.Compare(a.Name, b.Name) })
	out.Pools = slices.SortedFunc(maps.Values(pools), func(a, b Pool) int {
		return cmp.Or(cmp.Compare(a.Shard, b.Shard), cmp.Compare(a.User, b.User))
	})
	return out
}

// addNumbers adds each number of a struct or an array, so that a new counter cannot be forgotten.
func addNumbers(sum, more reflect.Value) {
	switch sum.Kind() {
	case reflect.Struct:
		for i := range sum.NumField() {
			addNumbers(sum.Field(i), more.Field(i))
		}
	case reflect.Array:
		for i := range sum.Len() {
			addNumbers(sum.Index(i), more.Index(i))
		}
	case reflect.Uint64:
		sum.SetUint(sum.Uint() + more.Uint())
	case reflect.Int64:
		sum.SetInt(sum.Int() + more.Int())
	}
}

func (s *Sums) merge(more Sums) {
	longest := max(s.Longest, more.Longest)
	notOnReplica := s.NotOnReplica
	if more.NotOnReplica.At > notOnReplica.At {
		notOnReplica = more.NotOnReplica
	}
	addNumbers(reflect.ValueOf(s).Elem(), reflect.ValueOf(more))
	s.Longest = longest
	s.State, s.Refusal, s.Bypass = cmp.Or(s.State, more.State), cmp.Or(s.Refusal, more.Refusal), cmp.Or(s.Bypass, more.Bypass)
	s.NotOnReplica = notOnReplica
}

func (s *Shape) merge(more *Shape) {
	s.Sums.merge(more.Sums)
	s.Narrowed = cmp.Or(s.Narrowed, more.Narrowed)
	s.causes.merge(&more.causes)
}

// MergeShapes adds up the tables of several event loops.
func MergeShapes(parts []Shapes) (out Shapes) {
	places := map[uint64]int{}
	for _, part := range parts {
		out.All.merge(part.All)
		out.Forms, out.Queries = append(out.Forms, part.Forms...), out.Queries+part.Queries
		for _, s := range part.Kept {
			if i, known := places[s.ID]; known {
				out.Kept[i].merge(&s)
			} else {
				places[s.ID], out.Kept = len(out.Kept), append(out.Kept, s)
			}
		}
	}
	return out
}
