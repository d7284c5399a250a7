package fork

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"ringside/internal/deployment"
	"ringside/internal/pgpool"
	"ringside/shard"
	"ringside/shard/cdc"
)

// dropSlotSQL drops the original's slot, which a snapshot of the files has. It would retain WAL for ever.
const dropSlotSQL = `select pg_drop_replication_slot(slot_name) from pg_replication_slots
where database = current_database() and slot_name::text in ($1, $2)`

func (p *Plan) rewriteShard(ctx context.Context, shards map[string]*pgx.Conn, name string) error {
	conn, original := shards[name], p.Copy.Topology.ID()
	if err := finishBranches(ctx, conn, shards, original); err != nil {
		return err
	}
	if _, err := conn.Exec(ctx, dropSlotSQL, cdc.SlotName(name), cdc.ClusterSlotName(original, name)); err != nil {
		return err
	}
	if name == p.Copy.CatalogShard() {
		return nil // its view changes with the catalog, so that a second run finds the same evidence
	}
	return p.rewriteView(ctx, conn)
}

func (p *Plan) rewriteView(ctx context.Context, conn *pgx.Conn) error {
	_, err := conn.Exec(ctx, `update ringside.view set epoch = $1, phase = $2, previous = 0, topology = $3,
	changed_at = now()`, int64(p.Next.Epoch), int16(shard.Done), p.Next.Encode())
	if err == nil { // the new cluster has never had a slot, and so has not lost one
		_, err = conn.Exec(ctx, `delete from ringside.cdc; insert into ringside.cdc default values`)
	}
	if err == nil { // the copy's users are not to open the original's results; an older schema has no secret
		_, err = conn.Exec(ctx, `do $$ begin update ringside.result_secret set secret = default;
	exception when undefined_table then null; end $$`)
	}
	return err
}

func (p *Plan) rewriteCatalog(ctx context.Context) error {
	conn, err := p.d.Catalog(ctx, session)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }() // no transaction is open
	return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		tag, err := tx.Exec(ctx, `update ringside.catalog set epoch = $1, digest = $2, topology = $3, changed_at = now()
where digest = $4`, int64(p.Next.Epoch), p.Next.Digest().String(), p.Next.Encode(), p.Copy.Topology.Digest().String())
		if err != nil {
			return err
		}
		if tag.RowsAffected() == 0 {
			return errors.New("its topology has changed meanwhile")
		}
		if _, err := tx.Exec(ctx, deployment.ForgetFilesSQL); err != nil || p.Copy.CatalogShard() == "" {
			return err
		}
		return p.rewriteView(ctx, tx.Conn())
	})
}

// branch is a prepared part of a commit across shards. Name and Owner are quoted for SQL.
type branch struct{ Name, Owner, Decision, Decider string }

// branchesSQL takes the names of origin.BranchName apart.
const branchesSQL = `select quote_literal(gid), quote_ident(coalesce(owner, current_user)),
	split_part(gid, ':', 3), split_part(gid, ':', 4)
from pg_prepared_xacts where database = current_database() and starts_with(gid, 'ringside:' || $1 || ':')`

// finishBranches ends the commits that a snapshot has interrupted on one shard. Their names have the original's id, so
// the new cluster's sidecars would leave their rows locked.
func finishBranches(ctx context.Context, conn *pgx.Conn, shards map[string]*pgx.Conn, original string) error {
	rows, _ := conn.Query(ctx, branchesSQL, original) // CollectRows returns the error
	branches, err := pgx.CollectRows(rows, pgx.RowToStructByPos[branch])
	if err != nil {
		return err
	}
	for _, b := range branches {
		if err := b.finish(ctx, conn, shards[b.Decider]); err != nil {
			return fmt.Errorf("the prepared transaction %s: %w", b.Name, err)
		}
	}
	return nil
}

func (b branch) finish(ctx context.Context, conn, decider *pgx.Conn) error {
	if decider == nil {
		return fmt.Errorf("shard %s, which has its decision, is not in the cluster: finish it by hand", b.Decider)
	}
	if pgpool.Shared(conn) { // a pooler would give the role to other clients
		return errors.New("it cannot be finished through a pooler: give the shard a direct_dsn")
	}
	var verb string
	err := decider.QueryRow(ctx, `select case when exists (select from ringside.decision where id::text = $1)
	then 'commit' else 'rollback' end`, b.Decision).Scan(&verb)
	if err != nil {
		return err
	}
	if _, err := conn.Exec(ctx, "set role "+b.Owner); err != nil {
		return err
	}
	_, err = conn.Exec(ctx, verb+" prepared "+b.Name)
	_, resetErr := conn.Exec(ctx, "reset role")
	return errors.Join(err, resetErr)
}
