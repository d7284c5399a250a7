package origin

import (
	"fmt"
	"strconv"
	"strings"

	"ringside/internal/each"
	"ringside/shard/keyspace"
)

// loadStatement builds the statement for one key, or for many: the same for every batch of that keyspace, since the
// keys travel as arrays. What an override says of a key counts before what is said of its vnode: keyed asks for both.
func (p *pool) loadStatement(t *table, ks *keyspace.Keyspace, keys []keyspace.Key, keyed bool) (string, []any, error) {
	if reason := t.unfit[ks.Name]; reason != "" {
		return "", nil, p.refusal(t, reason)
	}
	if len(keys) == 1 {
		return loadOne(p.name, t, ks, keys[0], keyed)
	}
	// A shard that was down when this sidecar started is in use before it is upgraded, and may have no summary.
	return loadMany(p.name, t, ks, keys, keyed, p.installed.Load())
}

// before is what each row of an answer begins with.
const before = `select coalesce(v.epoch, 0), coalesce(v.phase, 0::smallint), coalesce(v.previous, 0), v.epoch is not null, pg_is_in_recovery(), exists (select from ringside.outbox)`

// The plain statement only says whether a row's vnode is this shard's, as it nearly always is, and has no overrides:
// that is ringside.ownership, which looks at the moves of all vnodes, without a look for those that have none. If it is
// not, the keyed one says who owns the row, and where to it has moved.
const (
	ownedByVnode = `coalesce(not o.overrides and case when o.move_id is null then o.state else coalesce((select m.state from ringside.part m where m.id = o.move_id), o.state) end = 'owned', false)`
	ownedByKey   = `false, h.shard_key is not null or coalesce(o.overrides, false), coalesce(h.state, o.state), case when h.shard_key is null then o.moved_to else h.moved_to end`

	ownedBySummary = `case when get_bit(` + plainVnodes + `, k.vnode) = 1 then true else coalesce((select ` + ownedByVnode + ` from ringside.owner o where o.vnode = k.vnode), false) end`

	vnodeOwner = "\nleft join ringside.owner o on o.vnode = "
	keyOwner   = "\nleft join ringside.ownership o on o.vnode = "
)

func loadOne(name string, t *table, ks *keyspace.Keyspace, key keyspace.Key, keyed bool) (string, []any, error) {
	args := []any{name, int32(key.ShardVnode)}
	owned, home := ownedByVnode, vnodeOwner+"$2"
	if keyed {
		args = append(args, string(key.ShardKey))
		owned, home = ownedByKey, keyOwner+"$2\nleft join ringside.key_ownership h on h.shard_key = $3"
	}
	match, args, err := matchKey(args, "t", ks, key)
	if err != nil {
		return "", nil, err
	}
	rows, body := t.joinRows(ks, match)
	return before + `, ` + t.mayHideSQL() + `, false, 1::bigint, ` + body + `, ` + owned + ` from (values (1)) as one
left join ringside.view v on v.shard = $1` + home + rows, args, nil
}

func loadMany(name string, t *table, ks *keyspace.Keyspace, keys []keyspace.Key, keyed, hasSummary bool) (string, []any, error) {
	vnodes := make(intArray, 0, 8*len(keys))
	for i := range keys {
		vnodes = vnodes.with(int64(keys[i].ShardVnode))
	}
	args := []any{name, vnodes.text()}
	var arrays, names, match strings.Builder
	owned, home, wanted := ownedBySummary, "", summaryWanted
	if !hasSummary {
		owned, home, wanted = ownedByVnode, vnodeOwner+"k.vnode", "false"
	}
	if keyed {
		shardKeys := each.Map(keys, func(k keyspace.Key) string { return string(k.ShardKey) })
		args = append(args, shardKeys)
		arrays.WriteString(", $3::text[]")
		names.WriteString(", shard_key")
		owned, home = ownedByKey, keyOwner+"k.vnode\nleft join ringside.key_ownership h on h.shard_key = k.shard_key"
	}
	for i, field := range ks.Fields {
		array, typ, cast, err := keyArray(ks, keys, i)
		if err != nil {
			return "", nil, err
		}
		args = append(args, array)
		fmt.Fprintf(&arrays, ", $%d::%s", len(args), typ)
		fmt.Fprintf(&names, ", f%d", i)
		if i > 0 {
			match.WriteString(" and ")
		}
		fmt.Fprintf(&match, "t.%s = k.f%d%s", quote(field.Name), i, cast)
	}
	rows, body := t.joinRows(ks, match.String())
	return before + `, ` + t.mayHideSQL() + `, ` + wanted + `, k.place, ` + body + `, ` + owned + `
from unnest($2::int[]` + arrays.String() + `) with ordinality as k(vnode` + names.String() + `, place)
left join ringside.view v on v.shard = $1` + home + rows, args, nil
}

// intArray is an array of numbers as PostgreSQL reads it. pgx would put each number of a slice on the heap, twice.
type intArray []byte

func (a intArray) with(n int64) intArray {
	a = append(a, ',')
	return strconv.AppendInt(a, n, 10)
}

func (a intArray) text() string { return "{" + string(a[min(1, len(a)):]) + "}" }

// keyArray gathers one field of all keys, with the type of the array and the cast of its elements.
func keyArray(ks *keyspace.Keyspace, keys []keyspace.Key, field int) (array any, typ, cast string, err error) {
	if ks.Fields[field].Type == keyspace.Int {
		ints := make(intArray, 0, 12*len(keys))
		for i := range keys {
			n, err := keyInt(ks, &keys[i], field)
			if err != nil {
				return nil, "", "", err
			}
			ints = ints.with(n)
		}
		return ints.text(), "bigint[]", "", nil
	}
	texts := each.Map(keys, func(k keyspace.Key) string { return string(k.Values[field]) })
	if ks.Fields[field].Type == keyspace.UUID {
		cast = "::uuid"
	}
	return texts, "text[]", cast, nil
}

// matchKey returns the condition that finds a key's row, appending its values to args.
func matchKey(args []any, alias string, ks *keyspace.Keyspace, key keyspace.Key) (string, []any, error) {
	var b strings.Builder
	for i, field := range ks.Fields {
		value, cast, err := keyValue(ks, key, i)
		if err != nil {
			return "", nil, err
		}
		args = append(args, value)
		if i > 0 {
			b.WriteString(" and ")
		}
		fmt.Fprintf(&b, "%s.%s = $%d%s", alias, quote(field.Name), len(args), cast)
	}
	return b.String(), args, nil
}

// keyValue returns one field of a key as a parameter, with its cast.
func keyValue(ks *keyspace.Keyspace, key keyspace.Key, field int) (value any, cast string, err error) {
	switch ks.Fields[field].Type {
	case keyspace.Int:
		n, err := keyInt(ks, &key, field)
		return n, "::bigint", err
	case keyspace.UUID:
		return string(key.Values[field]), "::text::uuid", nil
	}
	return string(key.Values[field]), "::text", nil
}

func keyInt(ks *keyspace.Keyspace, key *keyspace.Key, field int) (int64, error) {
	n, err := strconv.ParseInt(string(key.Values[field]), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("key %q of keyspace %s: field %s is not an integer", key.Text, ks.Name, ks.Fields[field].Name)
	}
	return n, nil
}
