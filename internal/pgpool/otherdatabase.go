package pgpool

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// otherHelloSQL says whether the server is a standby, whether the database is a shard or a catalog, and whether the
// server can spare the session. Every role may run it, whatever its search path.
//
// A database is known by its content, since it has many names: an alias in a pooler, or one that the server truncates.
// A copy of a shard's schema, such as a test database, has ringside's tables too, but no rows in them.
//
// A slot is a lock in the shard's database, so this session cannot have one. Instead it leaves room for half of the
// budget (%d), towards which the sessions in the shard's database (%s, in hex) count.
const otherHelloSQL = `set local search_path = pg_catalog, pg_temp; set local statement_timeout = 0;
select pg_is_in_recovery(),
exists (select from pg_class c join pg_namespace n on n.oid = c.relnamespace
	where case when n.nspname = 'ringside' and c.relname in ('view', 'catalog') then pg_relation_size(c.oid) > 0 end),
` + roomSQL + ` >= greatest(0, least(%d, current_setting('max_connections')::int) / 2 - (select sum(numbackends)
	from pg_stat_database where convert_to(datname, 'UTF8') = decode('%x', 'hex')))`

// OtherSession is a session in another database of a shard's server. It serves one SQL client, and ends with it.
type OtherSession struct {
	// Conn is idle, and nothing has been read ahead. The caller closes it.
	Conn net.Conn
	// Parameters are what the server has reported by ParameterStatus.
	Parameters map[string]string
	PID        uint32

	hijacked *pgconn.PgConn
}

// Cancel is ClientSession.Cancel.
func (s *OtherSession) Cancel(ctx context.Context) error {
	return cmp.Or(s.hijacked.CancelRequest(ctx), ctx.Err())
}

// OpenOther logs in to another database of the server, with a client's settings. The error wraps a *pgconn.PgError if
// the server refuses the login or is too full, or if the database is a shard or a catalog of any cluster.
func (c *Clients) OpenOther(
	ctx context.Context, user, password, database string, settings map[string]string,
) (*OtherSession, error) {
	c.mu.Lock()
	dsn := c.dsn
	c.mu.Unlock()
	conf, err := parseDSN(dsn)
	if err != nil {
		return nil, err
	}
	cc := conf.ConnConfig
	Options{ConnectTimeout: c.connectTimeout, BoundLookup: true}.applyDialing(cc)
	extendConnectTimeout(cc, c.pool.cfg.Patience)
	hello := fmt.Sprintf(otherHelloSQL, c.pool.Budget(), cmp.Or(cc.Database, cc.User))
	cc.User, cc.Password, cc.Database = user, password, database
	cc.RuntimeParams = map[string]string{"options": asOptions(settings)}
	cc.ValidateConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		return checkOther(ctx, conn, hello, database)
	}
	conn, err := pgconn.ConnectConfig(ctx, &cc.Config)
	if err != nil {
		return nil, err
	}
	var raw *pgconn.HijackedConn
	if err = conn.SyncConn(ctx); err == nil {
		raw, err = conn.Hijack()
	}
	if err != nil {
		_ = conn.Close(ctx) // it has done nothing
		return nil, err
	}
	return &OtherSession{Conn: raw.Conn, Parameters: raw.ParameterStatuses, PID: raw.PID, hijacked: conn}, nil
}

// asOptions returns settings as the start-up parameter "options". As a parameter of its own, a setting with a name such
// as "replication" would have another meaning.
func asOptions(settings map[string]string) string {
	var options []byte
	for name, value := range settings {
		options = append(options, " -c "...)
		for _, b := range []byte(name + "=" + value) {
			if strings.IndexByte("\\ \t\n\v\f\r", b) >= 0 {
				options = append(options, '\\')
			}
			options = append(options, b)
		}
	}
	return string(options)
}

// checkOther implements pgconn.Config.ValidateConnect.
func checkOther(ctx context.Context, conn *pgconn.PgConn, hello, database string) error {
	results, err := conn.Exec(ctx, hello).ReadAll()
	if err != nil {
		return err
	}
	if len(results) != 3 || len(results[2].Rows) != 1 || len(results[2].Rows[0]) != 3 {
		return errors.New("the server does not answer like PostgreSQL")
	}
	switch row := results[2].Rows[0]; {
	case string(row[0]) != "f":
		return pgconn.ErrReadOnlyConnection
	case string(row[1]) != "f":
		return &pgconn.PgError{
			Severity: "FATAL", Code: codeNoPrivilege,
			Message: fmt.Sprintf("database %q is a shard or a catalog of ringside, or a copy of one", database),
			Hint:    "Ask for the database that this port serves. From a copy, drop the schema ringside.",
		}
	case string(row[2]) != "t":
		return &pgconn.PgError{
			Severity: "FATAL", Code: codeTooManyConnections,
			Message: "the server's remaining connections are reserved for the cluster",
			Hint:    "Raise the server's max_connections, or lower the shard's budget.",
		}
	}
	return nil
}
