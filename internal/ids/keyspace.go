package ids

import (
	"context"
	"fmt"
	"time"

	"ringside/internal/each"
	"ringside/shard/keyspace"
)

// numberedTable is what the home shard has said of a keyspace's table.
type numberedTable struct {
	sequences map[string]uint32 // by column
	expires   time.Time
}

// ForKeyspace returns new values for the field of a keyspace's keys that a sequence numbers.
func (s *Source) ForKeyspace(ctx context.Context, ks *keyspace.Keyspace, count int) ([]int64, error) {
	sequences, err := s.sequencesOf(ctx, ks.Table)
	if err != nil {
		return nil, err
	}
	field, err := numberedField(ks, sequences)
	if err != nil {
		return nil, err
	}
	r := Request{Sequence: sequences[field], Count: count}
	r.ShardKey = field == ks.ShardBy && !s.topologies.Current().OnHome(ks)
	return s.Complete(ctx, r, s.Begin(r))
}

func (s *Source) sequencesOf(ctx context.Context, table string) (map[string]uint32, error) {
	home, err := s.home()
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	known, asked := s.tables[table], s.now()
	s.mu.Unlock()
	if asked.Before(known.expires) {
		return known.sequences, nil
	}
	sequences, err := s.shards.ColumnSequences(ctx, home, table)
	if err == nil {
		s.mu.Lock()
		s.tables[table] = numberedTable{sequences: sequences, expires: asked.Add(lifetime)}
		s.mu.Unlock()
	}
	return sequences, err
}

// numberedField returns the one field of a keyspace whose column has a sequence.
func numberedField(ks *keyspace.Keyspace, sequences map[string]uint32) (string, error) {
	fields := each.Filter(ks.Fields, func(f keyspace.Field) bool { return sequences[f.Name] != 0 })
	numbered := each.Map(fields, func(f keyspace.Field) string { return f.Name })
	switch len(numbered) {
	case 1:
		return numbered[0], nil
	case 0:
		return "", fmt.Errorf("keyspace %s has no ids to draw: no field of %s is a serial or identity column of table %s",
			ks.Name, ks.Pattern, ks.Table)
	}
	return "", fmt.Errorf("keyspace %s has several ids: the fields %s and %s both have a sequence; call nextval in SQL",
		ks.Name, numbered[0], numbered[1])
}
