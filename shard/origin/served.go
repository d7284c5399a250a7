package origin

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgpool"
	"ringside/shard/keyspace"
)

// A sidecar starts whether or not its keyspaces fit their tables, so it uses nothing of this file. Its names stay
// because they are released.

// Served is what a shard knows of a keyspace's past. A higher value is stronger evidence that it was served.
type Served int

const (
	NeverServed Served = iota // not with this table and these columns
	MaybeServed               // the shard was in use before it kept records, or cannot be asked
	WasServed
)

// definitionOf returns all that CheckTable compares with the table. Shards store it, so its form must not change.
func definitionOf(ks *keyspace.Keyspace) string {
	return fmt.Sprintf("%q %q %q", ks.Table, ks.Pattern, ks.Value)
}

// RecordServed notes on the named shard that the cluster serves these keyspaces. It does nothing on a shard whose
// schema is too old for that.
func (f *Fleet) RecordServed(ctx context.Context, name string, keyspaces []*keyspace.Keyspace) error {
	p, err := f.pool(name)
	if err != nil || len(keyspaces) == 0 {
		return err
	}
	var names, definitions []string
	for _, ks := range keyspaces {
		names, definitions = append(names, ks.Name), append(definitions, definitionOf(ks))
	}
	return p.run(ctx, pgpool.Control, func(ctx context.Context, conn *pgx.Conn) error {
		// The order keeps sidecars that start together from deadlocking.
		_, err := conn.Exec(ctx, `insert into ringside.served_keyspace
select * from unnest($1::text[], $2::text[]) order by 1 on conflict do nothing`, names, definitions)
		if code(err) == codeUndefinedTable {
			return nil
		}
		return err
	})
}

// servedSQL gives a Served. Sidecars that keep no records have left a fingerprint under the keyspace's name, or none.
const servedSQL = `select case
	when exists (select from ringside.served_keyspace where name = $1 and definition = $2) then 2
	when exists (select from ringside.served_keyspace where name = $1) then 0
	when exists (select from ringside.fingerprint where keyspace = $1) then 2
	when exists (select from ringside.served_keyspace where name = '*') then 1
	else 0 end`

// Served asks the named shard whether the cluster has served a keyspace.
func (f *Fleet) Served(ctx context.Context, name string, ks *keyspace.Keyspace) (served Served) {
	err := f.runOn(ctx, name, pgpool.Control, func(ctx context.Context, conn *pgx.Conn) error {
		return conn.QueryRow(ctx, servedSQL, ks.Name, definitionOf(ks)).Scan(&served)
	})
	if err != nil {
		return MaybeServed
	}
	return served
}
