package keycopy

import (
	"errors"
	"fmt"
)

// This file decodes stream replies itself because the types of go-redis lose what a copy needs: the order and the
// duplicates of fields, and the difference between an entries-read of 0 and an unknown one.

type streamInfo struct {
	length, added        int64
	lastID, maxDeletedID string
	groups               []groupInfo
}

type groupInfo struct {
	name, lastID string
	read         int64 // -1: unknown
	pending      int64
	consumers    []string
	deliveredAt  map[delivery]int64 // of each consumer's first pending entry, in Unix milliseconds
}

type streamEntry struct {
	id    string
	pairs []string
}

// A delivery includes the count so that a redelivery, which has another time, is another one.
type delivery struct {
	id    string
	count int64
}

type pendingEntry struct {
	delivery
	consumer string
	idle     int64 // milliseconds
}

// released reports whether XNACK (Redis 8.8) took the entry from its consumer.
func (p pendingEntry) released() bool { return p.idle < 0 && p.consumer == "" }

// decodeStream decodes the reply of XINFO STREAM FULL.
func decodeStream(reply any) (streamInfo, error) {
	var d decoder
	stream := d.record(reply)
	info := streamInfo{
		length:       d.number(stream["length"]),
		added:        d.number(stream["entries-added"]),
		lastID:       d.text(stream["last-generated-id"]),
		maxDeletedID: d.text(stream["max-deleted-entry-id"]),
	}
	for _, item := range d.array(stream["groups"]) {
		group := d.record(item)
		g := groupInfo{
			name:        d.text(group["name"]),
			lastID:      d.text(group["last-delivered-id"]),
			read:        -1,
			pending:     d.number(group["pel-count"]),
			deliveredAt: map[delivery]int64{},
		}
		if read := group["entries-read"]; read != nil {
			g.read = d.number(read)
		}
		for _, item := range d.array(group["consumers"]) {
			consumer := d.record(item)
			g.consumers = append(g.consumers, d.text(consumer["name"]))
			for _, item := range d.array(consumer["pending"]) {
				p := d.tuple(item, 3)
				g.deliveredAt[delivery{d.text(p[0]), d.number(p[2])}] = d.number(p[1])
			}
		}
		info.groups = append(info.groups, g)
	}
	return info, d.result("XINFO STREAM")
}

// decodeEntries decodes the reply of XRANGE.
func decodeEntries(reply any) (entries []streamEntry, err error) {
	var d decoder
	for _, item := range d.array(reply) {
		entry := d.tuple(item, 2)
		e := streamEntry{id: d.text(entry[0])}
		for _, word := range d.array(entry[1]) {
			e.pairs = append(e.pairs, d.text(word))
		}
		entries = append(entries, e)
	}
	return entries, d.result("XRANGE")
}

// decodePending decodes the reply of XPENDING with a range.
func decodePending(reply any) (page []pendingEntry, err error) {
	var d decoder
	for _, item := range d.array(reply) {
		p := d.tuple(item, 4)
		page = append(page, pendingEntry{delivery{d.text(p[0]), d.number(p[3])}, d.text(p[1]), d.number(p[2])})
	}
	return page, d.result("XPENDING")
}

var errShape = errors.New("the reply is not that of Redis 7 or later in RESP2")

// A decoder gives types to the untyped replies of go-redis. On a mismatch it returns zero values and remembers it.
type decoder struct{ mismatch bool }

func expect[T string | int64 | []any](d *decoder, v any) T {
	typed, ok := v.(T)
	d.mismatch = d.mismatch || !ok
	return typed
}

func (d *decoder) text(v any) string  { return expect[string](d, v) }
func (d *decoder) number(v any) int64 { return expect[int64](d, v) }
func (d *decoder) array(v any) []any  { return expect[[]any](d, v) }

// tuple returns an array of at least n items.
func (d *decoder) tuple(v any, n int) []any {
	if items := d.array(v); len(items) >= n {
		return items
	}
	d.mismatch = true
	return make([]any, n)
}

// record reads an array of alternating names and values.
func (d *decoder) record(v any) map[string]any {
	fields := map[string]any{}
	for items := d.array(v); len(items) >= 2; items = items[2:] {
		fields[d.text(items[0])] = items[1]
	}
	return fields
}

func (d *decoder) result(command string) error {
	if d.mismatch {
		return &Error{Err: fmt.Errorf("%s: %w", command, errShape)}
	}
	return nil
}
