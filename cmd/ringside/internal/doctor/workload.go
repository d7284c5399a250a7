package doctor

import (
	"context"
	"encoding/json"
	"net/url"

	"github.com/jackc/pgx/v5"

	"ringside/cmd/ringside/internal/adminclient"
	"ringside/internal/deployment"
	"ringside/internal/pgcatalog"
	"ringside/sidecar/admin"
	"ringside/sidecar/config"
)

// This file gathers what a proposal is chosen by, besides the schema.

// contents is what the home shard says of its tables and views. A part is nil if a migration has locked it away.
type contents struct {
	bytes map[uint32]float64 // by the OID of a table
	views map[string]string  // see rehearsal.Database
}

// readContents reads nothing unless a layout may be proposed for the database.
func (f *facts) readContents(ctx context.Context, conn *pgx.Conn, db *database) (c contents, err error) {
	if !f.mayPropose(db) {
		return c, nil
	}
	err = read(ctx, conn, func() error {
		if err := queryJSON(ctx, conn, &c.bytes, pgcatalog.TableBytesSQL); err != nil {
			return err
		}
		var views []byte
		_, err := conn.Exec(ctx, `set local search_path = pg_catalog, pg_temp`)
		if err == nil {
			err = conn.QueryRow(ctx, pgcatalog.ViewsSQL).Scan(&views)
		}
		if err != nil {
			return err
		}
		return json.Unmarshal(views, &c.views)
	})
	if pgcatalog.SQLState(err) == codeLocked {
		return c, nil
	}
	return c, err
}

// mayPropose reports whether it is the home shard, and still has all rows.
func (f *facts) mayPropose(db *database) bool {
	return db.name == f.topology.Home() && f.topology.HomeOwnsAll()
}

// record is the statements that the cluster has run.
type record struct {
	admin.StatementForms
	err error
}

// readRecord asks the configuration's sidecar.
func readRecord(ctx context.Context, cfg *config.Config) record {
	sidecar := &url.URL{Scheme: "http", Host: deployment.AdminAddr(cfg)}
	answer, err := adminclient.New(sidecar, string(cfg.Admin.Token), 2*adminTimeout).StatementForms(ctx)
	return record{answer.Value, err}
}
