package cdc

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
	"ringside/shard/keyspace"
)

// This file applies a follower's rules to a database that need not be a shard yet. It only reads.

// foreseeTimeout bounds the survey of the tables, and the attempt to open a replication connection.
const foreseeTimeout = 30 * time.Second

// Outlook says whether a database's changes can be followed.
type Outlook struct {
	// Hindrance is why they cannot, and Advice the cure. Both are empty if they can.
	Hindrance, Advice string
	// Left says for each keyspace, by name, whose table could not be followed even so, why not.
	Left map[string]string
}

// Foresee says what a follower of the keyspaces would find. conn is a session that dsn has led to. If the server's
// settings allow following, Foresee tries the role's right by opening a replication connection.
func Foresee(ctx context.Context, conn *pgx.Conn, dsn string, keyspaces []*keyspace.Keyspace) (Outlook, error) {
	st := &site{conn: conn, timeout: foreseeTimeout}
	var seen sight
	const settings = `select pg_catalog.current_setting('server_version_num')::int, pg_catalog.current_setting('wal_level')`
	if err := conn.QueryRow(ctx, settings).Scan(&st.version, &seen.walLevel); err != nil {
		return Outlook{}, err
	}
	left, err := st.unfollowable(ctx, keyspaces)
	if err != nil {
		return Outlook{}, err
	}
	outlook := Outlook{Left: left}
	if err = hindrance(st.version, "", seen); err == nil {
		err = tryReplication(ctx, dsn, conn.Config().User)
	}
	if err == nil {
		return outlook, nil
	}
	kind, advice := judge(err, false)
	if kind != setting {
		return Outlook{}, fmt.Errorf("a replication connection: %w", err)
	}
	outlook.Hindrance, outlook.Advice = err.Error(), advice
	return outlook, nil
}

func tryReplication(ctx context.Context, dsn, role string) error {
	st, err := openStream(ctx, Shard{DSN: dsn}, Config{CallTimeout: foreseeTimeout})
	switch {
	case err == nil:
		st.close()
	case code(err) == codePrivilege:
		return &settingError{
			what:   "the role " + role + " may not read the write-ahead log",
			advice: "let a superuser run: alter role " + pgx.Identifier{role}.Sanitize() + " replication",
		}
	}
	return err
}

// unfollowable returns Outlook.Left.
func (s *site) unfollowable(ctx context.Context, keyspaces []*keyspace.Keyspace) (map[string]string, error) {
	v, err := s.survey(ctx, keyspaces)
	if err != nil {
		return nil, err
	}
	const ownedSQL = `select pg_catalog.pg_has_role(p.relowner, 'usage'), ` + pgcatalog.TakeOverSQL + `
from pg_catalog.pg_class p where p.oid = $1::bigint::oid`
	left := map[string]string{}
	for _, ks := range keyspaces {
		r := v.relations[ks.Table]
		if why := r.unfit(ks); why != "" {
			left[ks.Name] = why
			continue
		}
		if v.publication.lacks(ks, r) == "" {
			continue
		}
		var owned bool
		var takeOver string
		if err := s.conn.QueryRow(ctx, ownedSQL, int64(r.oid)).Scan(&owned, &takeOver); err != nil {
			return nil, err
		}
		if !owned {
			left[ks.Name] = "only the table's owner can publish it: " + takeOver
		}
	}
	return left, nil
}
