package deployment

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/each"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// The topology keeps a shard's first address and a cache server's last one, so a sidecar's file may rightly have
// others. The catalog therefore records the addresses with which sidecars have served the cluster. The record is a
// column's comment, which older builds leave alone. It holds digests, since a dump of the schema shows it.

const (
	recordPrefix = "addresses: "
	recordSQL    = `select coalesce((select substring(pg_catalog.col_description(objid, objsubid)
	from '^` + recordPrefix + `([0-9a-f ]*)$')
from pg_catalog.pg_get_object_address('table column', '{ringside,catalog,topology}', '{}')), '')`
	// maxRecorded is how many addresses the record keeps. The oldest go first.
	maxRecorded = 1024
)

// addresses are the digests of the addresses of databases and cache servers.
type addresses []string

func digests(texts ...string) (a addresses) {
	for _, text := range texts {
		sum := sha256.Sum256([]byte(text))
		a = append(a, fmt.Sprintf("%x", sum[:6]))
	}
	return a
}

func (a addresses) hasAny(of addresses) bool {
	return slices.ContainsFunc(of, func(one string) bool { return slices.Contains(a, one) })
}

// locations returns host:port/database for each host of a connection string. One that cannot be parsed here, as with
// another machine's certificate, stands for itself.
func locations(dsn string) []string {
	if dsn == "" {
		return nil
	}
	c, err := pgconn.ParseConfig(dsn)
	if err != nil {
		return []string{config.DSN(dsn).Bare()}
	}
	c.Database = cmp.Or(c.Database, c.User)
	var all []string
	for _, host := range append([]*pgconn.FallbackConfig{{Host: c.Host, Port: c.Port}}, c.Fallbacks...) {
		all = append(all, net.JoinHostPort(host.Host, strconv.Itoa(int(host.Port)))+"/"+c.Database)
	}
	return slices.Compact(all)
}

// Location names the database of a connection string, without its login and options.
func Location(dsn config.DSN) string { return strings.Join(locations(string(dsn)), ",") }

func databaseAddresses(dsns ...config.DSN) addresses {
	return each.FlatMap(dsns, func(dsn config.DSN) []string { return digests(locations(string(dsn))...) })
}

func shardAddresses(sh config.Shard) addresses {
	return databaseAddresses(append([]config.DSN{sh.DSN, sh.DirectDSN}, sh.Replicas...)...)
}

// cacheAddresses does not go by a master's name alone, which the Sentinels of two clusters may share.
func cacheAddresses(c config.Cache) (a addresses) {
	if c.Sentinel == nil {
		return digests(c.Addr)
	}
	for _, addr := range c.Sentinel.Addrs {
		a = append(a, digests(addr+" "+c.Sentinel.Master)...)
	}
	return a
}

func fileAddresses(cfg *config.Config) addresses {
	a := databaseAddresses(cfg.Catalog.DSN)
	for _, sh := range cfg.Shards {
		a = append(a, shardAddresses(sh)...)
	}
	for _, c := range cfg.Caches {
		a = append(a, cacheAddresses(c)...)
	}
	return a
}

func topologyAddresses(t *topology.Topology) (a addresses) {
	for _, sh := range t.Shards {
		a = append(a, databaseAddresses(config.DSN(sh.DSN), config.DSN(sh.DirectDSN))...)
	}
	for _, c := range t.Caches {
		a = append(a, digests(c.Addr)...)
	}
	return a
}

func readRecord(ctx context.Context, conn *pgx.Conn) (addresses, error) {
	var text string
	err := conn.QueryRow(ctx, recordSQL, pgx.QueryExecModeExec).Scan(&text)
	return strings.Fields(text), err
}

// RecordAddresses adds those of cfg to the record of the catalog, whose topology is t. The role must
// own the catalog's table, unless they are recorded already.
//
// It passes over a file that has no address in common with the cluster. That may be the file of a copy which an older
// build has served, and such a copy is to be recognized once its server has restarted.
func RecordAddresses(ctx context.Context, lend Lender, cfg *config.Config, t *topology.Topology) error {
	return lend(ctx, func(ctx context.Context, conn *pgx.Conn, _ uint64) error { return extendRecord(ctx, conn, cfg, t) })
}

func extendRecord(ctx context.Context, conn *pgx.Conn, cfg *config.Config, t *topology.Topology) error {
	record, err := readRecord(ctx, conn)
	own := fileAddresses(cfg)
	if err != nil || !slices.Concat(record, topologyAddresses(t)).hasAny(own) {
		return err
	}
	before := len(record)
	record = each.AppendNew(record, own...)
	if len(record) == before {
		return nil
	}
	text := recordPrefix + strings.Join(record[max(0, len(record)-maxRecorded):], " ")
	_, err = conn.Exec(ctx, `comment on column ringside.catalog.topology is '`+text+`'`)
	return err
}

// ForgetFilesSQL deletes what a catalog has recorded of its sidecars' files: the addresses and the gossip label.
const ForgetFilesSQL = `comment on column ringside.catalog.topology is null; comment on table ringside.catalog is null`
