package origin

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgpool"
	"ringside/shard"
	"ringside/shard/keyspace"
)

// Row is a shard's answer for one key.
type Row struct {
	Found bool
	Body  []byte // row_to_json of the row, byte for byte as the shard wrote it; nil unless Found
	Err   error  // wraps shard.ErrNotOwner when this shard may not answer for the key's vnode; then nothing is known of the row
}

// Load reads the rows of keys, all of one keyspace and believed to be on the named shard, in one statement: the shard's view, the
// ownership of each vnode and the rows are of one snapshot, of the primary or a replica, that has all which was committed before the call.
// Calls that wait for the shard at the same time share a statement.
// The answer has one Row for each key, in the order of keys.
//
// A cancelled ctx ends the wait only. Errors: shard.ErrOverloaded, shard.ErrLocked, *shard.DownError, ctx's own.
func (f *Fleet) Load(ctx context.Context, name string, ks *keyspace.Keyspace, keys []keyspace.Key) ([]Row, shard.View, error) {
	p, err := f.pool(name)
	if err != nil || len(keys) == 0 {
		return nil, shard.View{}, err
	}
	if err := p.sessions.Refusal(); err != nil {
		return nil, shard.View{}, err
	}
	return p.batcher(ks).load(ctx, keys)
}

// LoadSpare is Load, by the primary, for work that nobody waits for: it is refused with shard.ErrOverloaded at once while requests wait or have more than half of the sessions.
func (f *Fleet) LoadSpare(ctx context.Context, name string, ks *keyspace.Keyspace, keys []keyspace.Key) ([]Row, shard.View, error) {
	p, err := f.pool(name)
	if err != nil || len(keys) == 0 {
		return nil, shard.View{}, err
	}
	if n, _ := p.queuedLoads(time.Now()); n > 0 {
		return nil, shard.View{}, p.sessions.ShedBackground()
	}
	return p.loadNow(ctx, pgpool.Background, ks, keys, func() {})
}

// loadNow is one statement of one or more calls of Load. ctx bounds the wait for a session; sent is called when there is one.
func (p *pool) loadNow(ctx context.Context, c pgpool.Class, ks *keyspace.Keyspace, keys []keyspace.Key, sent func()) ([]Row, shard.View, error) {
	keyed := p.keyed.Load()
	rows, view, asunder, err := p.loadOnce(ctx, c, ks, keys, keyed, sent)
	if err != nil || keyed || !asunder {
		return rows, view, err
	}
	// The word of some vnodes is not enough. It seldom is not, so the plain statement does not ask for more.
	again, view, asunder, err := p.loadOnce(context.WithoutCancel(ctx), c, ks, keys, true, sent)
	if err == nil && asunder {
		p.keyed.Store(true) // a shard that has to do with overrides will have again
	}
	return again, view, err
}

// loadOnce is one statement: keyed looks at overrides too. asunder says that it makes a difference: of the answer to a plain statement that it
// may, of a keyed one that it does.
func (p *pool) loadOnce(ctx context.Context, c pgpool.Class, ks *keyspace.Keyspace, keys []keyspace.Key, keyed bool, sent func()) (_ []Row, _ shard.View, asunder bool, _ error) {
	sql, args, err := p.loadStatement(ks, keys, keyed)
	if err != nil {
		return nil, shard.View{}, false, err
	}
	var got loaded
	once := func(ctx context.Context, conn *pgx.Conn) error {
		asked := time.Now()
		result, err := conn.Query(ctx, sql, args...)
		if err == nil {
			got, err = scanLoad(result, p.name, keys, keyed)
		}
		since(p.timings.load, asked)
		switch {
		case err != nil:
			return err
		case got.standby:
			return &shard.DownError{Shard: p.name, Err: errReadOnly}
		case !got.isSetUp:
			return &shard.DownError{Shard: p.name, Err: errNotSetUp}
		case got.withholds:
			p.word.mentioned(p, got.view, asked)
		default:
			p.word.said(p, got.view, asked, outboxRow{})
		}
		return nil
	}
	var first error
	err = p.run(ctx, c, func(ctx context.Context, conn *pgx.Conn) error {
		sent()
		if first = once(ctx, conn); code(first) == codeFeature || code(first) == codeNoStatement {
			first = once(ctx, conn) // the statement is prepared anew
		}
		return first
	})
	if lostOnce(first) {
		// The connection had died in the pool, or led to a standby by now; the pool is empty. Reading twice is harmless. The wait for a session was over before.
		err = p.run(context.WithoutCancel(ctx), c, once)
	}
	if err != nil {
		return nil, shard.View{}, false, err
	}
	p.summary.heard(got.unsummarized)
	return got.rows, got.view, got.asunder, nil
}

// loaded is the answer to a loadStatement.
type loaded struct {
	rows      []Row
	view      shard.View
	isSetUp   bool // the database is that shard's
	standby   bool
	withholds bool // the shard withholds rows
	asunder   bool // see loadOnce

	unsummarized bool // the summary of owners is void, and should be made anew
}

// scanLoad reads the answer of the named shard, or of a replica of it.
func scanLoad(result pgx.Rows, name string, keys []keyspace.Key, keyed bool) (loaded, error) {
	got := loaded{rows: make([]Row, len(keys))}
	var v viewRow
	var own, overrides bool
	var place int64
	var state, to *string
	var body []byte
	n := 0
	// What comes with each row of many is scanned without an allocation but the body's.
	into := []any{&v.epoch, &v.phase, &v.previous, &got.isSetUp, &got.standby, &got.withholds, &got.unsummarized}
	common := len(into)
	into = append(into, &place, &body, &own)
	if keyed {
		into = append(into, &overrides, &state, &to)
	}
	_, err := pgx.ForEachRow(result, into, func() error {
		if place < 1 || place > int64(len(keys)) {
			return fmt.Errorf("the shard answered for key %d of %d", place, len(keys))
		}
		n++
		clear(into[:common]) // the same in all rows: pgx skips them from now on
		own = own || keys[place-1].Home
		switch {
		case own:
			got.rows[place-1] = Row{Found: body != nil, Body: body}
		case keyed:
			got.rows[place-1] = answer(name, keys[place-1].ShardVnode, state, to, body)
		}
		got.asunder = got.asunder || overrides || !keyed && !own
		return nil
	})
	if err != nil {
		return loaded{}, err
	}
	if n < len(keys) {
		return loaded{}, fmt.Errorf("the shard answered for %d of %d keys", n, len(keys))
	}
	got.view = v.view()
	return got, nil
}

// answer decides what a shard may say of one row. An owned vnode is read, and a frozen one, which takes no writes until it is closed; in
// every other state the row here is older or newer than the truth, or nothing.
func answer(name string, vnode uint16, state, to *string, body []byte) Row {
	if state == nil {
		return Row{Err: fmt.Errorf("shard %s: vnode %d was never its own: %w", name, vnode, shard.ErrNotOwner)}
	}
	switch *state {
	case "owned", "frozen":
		return Row{Found: body != nil, Body: body}
	}
	e := &shard.ElsewhereError{Shard: name, CutOver: *state == "closed", Err: fmt.Errorf("vnode %d is %s: %w", vnode, *state, shard.ErrNotOwner)}
	if to != nil {
		e.To = *to
	}
	return Row{Err: e}
}

// loadStatement builds the statement for one key, or for many: the same for every batch of that keyspace, since the keys
// travel as arrays. What an override says of a key counts before what is said of its vnode: keyed asks for both. row_to_json of the whole row, and not a list of columns, so that a prepared statement survives a changed table and
// shows its new columns at once; t.*, since t alone would be a column of that name if there is one.
func (p *pool) loadStatement(ks *keyspace.Keyspace, keys []keyspace.Key, keyed bool) (string, []any, error) {
	if len(keys) == 1 {
		return loadOne(p.name, ks, keys[0], keyed)
	}
	// A shard that was down when this sidecar started is in use before it is upgraded, and may have no summary.
	return loadMany(p.name, ks, keys, keyed, p.installed.Load())
}

// before is what each row of an answer begins with.
const before = `select coalesce(v.epoch, 0), coalesce(v.phase, 0::smallint), coalesce(v.previous, 0), v.epoch is not null, pg_is_in_recovery(), exists (select from ringside.outbox)`

// The plain statement only says whether a row's vnode is this shard's, as it nearly always is, and has no overrides: that is ringside.ownership, which looks at the
// moves of all vnodes, without a look for those that have none. If it is not, the keyed one says who owns the row, and where to it has moved.
const (
	ownedByVnode = `coalesce(not o.overrides and case when o.move_id is null then o.state else coalesce((select m.state from ringside.part m where m.id = o.move_id), o.state) end = 'owned', false)`
	ownedByKey   = `false, h.shard_key is not null or coalesce(o.overrides, false), coalesce(h.state, o.state), case when h.shard_key is null then o.moved_to else h.moved_to end`

	ownedBySummary = `case when get_bit(` + plainVnodes + `, k.vnode) = 1 then true else coalesce((select ` + ownedByVnode + ` from ringside.owner o where o.vnode = k.vnode), false) end`

	vnodeOwner = "\nleft join ringside.owner o on o.vnode = "
	keyOwner   = "\nleft join ringside.ownership o on o.vnode = "
)

func loadOne(name string, ks *keyspace.Keyspace, key keyspace.Key, keyed bool) (string, []any, error) {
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
	return before + `, false, 1::bigint, row_to_json(t.*)::text, ` + owned + ` from (values (1)) as one
left join ringside.view v on v.shard = $1` + home + `
left join ` + quoteTable(ks.Table) + ` t on ` + match, args, nil
}

func loadMany(name string, ks *keyspace.Keyspace, keys []keyspace.Key, keyed, hasSummary bool) (string, []any, error) {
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
		shardKeys := make([]string, len(keys))
		for i, k := range keys {
			shardKeys[i] = string(k.ShardKey)
		}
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
	return before + `, ` + wanted + `, k.place, row_to_json(t.*)::text, ` + owned + `
from unnest($2::int[]` + arrays.String() + `) with ordinality as k(vnode` + names.String() + `, place)
left join ringside.view v on v.shard = $1` + home + `
left join ` + quoteTable(ks.Table) + ` t on ` + match.String(), args, nil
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
	texts := make([]string, len(keys))
	for i, k := range keys {
		texts[i] = string(k.Values[field])
	}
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
