package ownership

import (
	"context"

	"github.com/jackc/pgx/v5"

	"ringside/ring"
	"ringside/shard"
)

// Shard is what one shard says, in one snapshot.
type Shard struct {
	Name           string
	Serves, Moving Vnodes
	Keys           map[string]Key // those that do not go by their vnode there
	Parts          map[int64]Part
}

// Vnodes is a set with one bit for each vnode.
type Vnodes [ring.Vnodes / 64]int64

// Has reports whether v is in the set.
func (s *Vnodes) Has(v uint16) bool { return s[v/64]>>(v%64)&1 != 0 }

// Key is a shard's record of a shard key.
type Key struct{ Serves, Moving bool }

// Part is a shard's record of a part of a move.
type Part struct {
	Source bool
	Peer   string
	State  shard.MoveState
	Token  uint64
}

const readSQL = `with word as (
	select vnode / 64 as n,
		bit_or(1::bigint << (vnode % 64)) filter (where state in ('owned', 'frozen', 'closed')) as serves,
		bit_or(1::bigint << (vnode % 64)) filter (where move_id is not null) as moving
	from ringside.ownership group by 1
)
select json_build_object(
	'serves', json_agg(coalesce(serves, 0) order by n), 'moving', json_agg(coalesce(moving, 0) order by n),
	'keys', (select json_object_agg(shard_key, json_build_object(
		'serves', state in ('owned', 'frozen', 'closed'), 'moving', move_id is not null)) from ringside.key_ownership),
	'parts', (select json_object_agg(id, json_build_object(
		'source', side = 'source', 'peer', peer, 'state', state, 'token', token)) from ringside.part))
from generate_series(0, 1023) n left join word using (n)`

// Read asks the named shard.
func Read(ctx context.Context, conn *pgx.Conn, name string) (*Shard, error) {
	var s Shard
	if err := conn.QueryRow(ctx, readSQL).Scan(&s); err != nil {
		return nil, err
	}
	s.Name = name
	return &s, nil
}

// record returns what counts for a shard key: its own record, or else that of its vnode. An empty key has none.
func (s *Shard) record(vnode uint16, key string) Key {
	k, apart := s.Keys[key]
	if !apart {
		k.Serves = s.Serves.Has(vnode)
	}
	k.Moving = k.Moving || s.Moving.Has(vnode)
	return k
}
