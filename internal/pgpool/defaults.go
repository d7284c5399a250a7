package pgpool

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
)

// This file reads a role's defaults on the home shard, and what a session elsewhere has in their place. Only a login
// shows them: no catalog has the value of the configuration files once a role's own setting hides it.

// OwnRole is the Login.User that stands for the role of the DSN.
const OwnRole = ""

// HomeDefaults knows the defaults that roles have on the home shard. It is safe for concurrent use.
type HomeDefaults interface {
	// Of returns those of a role, or nil if the server's sessions need none. It may wait for the home shard.
	Of(ctx context.Context, role string) (*pgcatalog.Defaults, error)
	// Last returns the latest that are known for a role, or nil. It does not wait.
	Last(role string) *pgcatalog.Defaults
	// Suspect says that a server has rejected some, so that they may be out of date.
	Suspect()
}

// plainConfig returns the configuration of a login to a primary that changes none of the session's settings.
func plainConfig(dsn string, login Login, connectTimeout time.Duration) (*pgconn.Config, error) {
	conf, err := parseDSN(dsn)
	if err != nil {
		return nil, err
	}
	cc := conf.ConnConfig
	Options{ConnectTimeout: connectTimeout, BoundLookup: true}.applyDialing(cc)
	if login.User != OwnRole {
		cc.Database = cmp.Or(cc.Database, cc.User)
		cc.User, cc.Password, cc.RuntimeParams = login.User, login.Password, map[string]string{}
	}
	cc.RuntimeParams["application_name"] = "ringside defaults"
	cc.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsPrimary
	return &cc.Config, nil
}

// Visit logs in to the pool's server by dsn, calls do, and logs out. The session takes no slot, so it can be had while
// the pool's are all in use, and its statements must begin with NoSlotYet. It has only the role's own settings.
func (p *Pool) Visit(ctx context.Context, dsn string, login Login, do func(*pgconn.PgConn) error) error {
	cc, err := plainConfig(dsn, login, p.cfg.Patience.Of(p.clients.connectTimeout))
	if err != nil {
		return err
	}
	return p.visit(ctx, cc, do)
}

// ReadDefaults returns blank with the values that a new session on the home shard has.
func ReadDefaults(ctx context.Context, conn *pgconn.PgConn, blank pgcatalog.Defaults) (*pgcatalog.Defaults, error) {
	values, err := readValues(ctx, conn, NoSlotYet, blank.Settings)
	if err != nil {
		return nil, err
	}
	read := &pgcatalog.Defaults{Locale: blank.Locale}
	for _, s := range blank.Settings {
		if v, readable := values[s.Name]; readable {
			s.Value = cmp.Or(v.text, s.Boot)
			s.Native = v.native
			read.Settings = append(read.Settings, s)
		}
	}
	return read, nil
}

// value is that of a setting in a session.
type value struct {
	text   *string // nil: the session does not know the setting
	native []byte  // see pgcatalog.Default.Native
}

// readValues returns a session's values by name. It leaves out those that the role may not read.
func readValues(
	ctx context.Context, conn *pgconn.PgConn, mark string, of []pgcatalog.Default,
) (map[string]value, error) {
	names := each.Map(of, func(s pgcatalog.Default) string { return fmt.Sprintf(`"\\x%x"`, s.Name) })
	array := []byte("{" + strings.Join(names, ",") + "}")
	result := conn.ExecParams(ctx, mark+pgcatalog.ValuesSQL, [][]byte{array}, nil, nil, binaryResults).Read()
	values := map[string]value{}
	if pgcatalog.SQLState(result.Err) == codeNoPrivilege {
		for i := 0; len(of) > 1 && i < len(of); i++ {
			one, err := readValues(ctx, conn, mark, of[i:i+1])
			if err != nil {
				return nil, err
			}
			if v, readable := one[of[i].Name]; readable {
				values[of[i].Name] = v
			}
		}
		return values, nil
	}
	for i, row := range result.Rows {
		var v value
		if row[0] != nil {
			v.text = new(string(row[0]))
		}
		if !bytes.Equal(row[0], row[1]) || !utf8.Valid(row[1]) {
			v.native = row[1]
		}
		values[of[i].Name] = v
	}
	return values, result.Err
}

var binaryResults = []int16{pgx.BinaryFormatCode}

// find asks a session for all that d is compared with, except for the settings to skip.
func find(
	ctx context.Context, conn *pgx.Conn, mark string, d *pgcatalog.Defaults, skip func(pgcatalog.Default) bool,
) (pgcatalog.Found, error) {
	config := conn.Config()
	found := pgcatalog.Found{Role: config.User, Database: cmp.Or(config.Database, config.User)}
	// The role's search path may lack pg_catalog's place at its head, or have a user's objects of the same names.
	results, err := conn.PgConn().Exec(ctx, mark+" set local search_path = pg_catalog, pg_temp; "+
		"select pg_catalog.encode(("+pgcatalog.FoundSQL+"), 'base64')").ReadAll()
	if err == nil {
		err = decodeFound(results[1].Rows[0][0], &found)
	}
	if err != nil && pgcatalog.SQLState(err) != codeNoPrivilege { // an operator may have revoked the catalogs
		return found, err
	}
	asked := slices.DeleteFunc(slices.Concat(d.Settings, d.Unlisted(found)), skip)
	values, err := readValues(ctx, conn.PgConn(), mark, asked)
	found.Values = map[string]*string{}
	for name, v := range values {
		found.Values[name] = v.text
	}
	return found, err
}

func decodeFound(encoded []byte, into *pgcatalog.Found) error {
	text, err := base64.StdEncoding.AppendDecode(nil, encoded)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, into)
}

// CompareDefaults returns what keeps the sessions of a server from computing as those of the home shard, for the role
// of the DSNs and for users. It logs in outside of any budget, and passes over a user who cannot. bare says that the
// database is yet to get the home shard's schema, whose objects a value may name.
func CompareDefaults(
	ctx context.Context, homeDSN, dsn string, users []Login, connectTimeout time.Duration, bare bool,
) (found []*pgcatalog.Difference, err error) {
	options := Options{
		ApplicationName: "ringside check", ConnectTimeout: connectTimeout, UTF8: true, FixedFormats: true, Unprepared: true,
	}
	blank, err := readBlank(ctx, homeDSN, options)
	if err != nil {
		return nil, err
	}
	own, err := Connect(ctx, dsn, options)
	if err != nil {
		return nil, err
	}
	defer func() { _ = own.Close(ctx) }() // it has only read
	server, err := Identify(ctx, own)
	if err != nil {
		return nil, err
	}
	for _, login := range slices.Concat([]Login{{User: OwnRole}}, users) {
		login.Defaults, err = readAt(ctx, homeDSN, login, connectTimeout, blank)
		switch {
		case err != nil:
		case login.User == OwnRole:
			_, err = compareOwn(ctx, own, login.Defaults)
		default:
			err = TryClient(ctx, dsn, server, connectTimeout, login, "").Login
		}
		difference, differs := errors.AsType[*pgcatalog.Difference](err)
		switch {
		case !differs && err != nil && login.User == OwnRole:
			return nil, err
		case differs && !(bare && errors.Is(err, errRejected)) &&
			!slices.ContainsFunc(found, func(d *pgcatalog.Difference) bool { return *d == *difference }):
			found = append(found, difference)
		}
	}
	return found, nil
}

// readBlank returns the settings that count on the home shard, without their values.
func readBlank(ctx context.Context, homeDSN string, o Options) (pgcatalog.Defaults, error) {
	conn, err := Connect(ctx, homeDSN, o)
	if err != nil {
		return pgcatalog.Defaults{}, err
	}
	defer func() { _ = conn.Close(ctx) }() // it has only read
	results, err := conn.PgConn().Exec(ctx,
		"set local search_path = pg_catalog, pg_temp; set local jit = off; "+pgcatalog.DefaultSourcesSQL).ReadAll()
	var sources pgcatalog.DefaultSources
	if err == nil {
		err = json.Unmarshal(results[2].Rows[0][0], &sources)
	}
	return sources.Blank(), err
}

// readAt is ReadDefaults in a session of its own.
func readAt(
	ctx context.Context, dsn string, login Login, connectTimeout time.Duration, blank pgcatalog.Defaults,
) (*pgcatalog.Defaults, error) {
	cc, err := plainConfig(dsn, login, connectTimeout)
	if err != nil {
		return nil, err
	}
	conn, err := pgconn.ConnectConfig(ctx, cc)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(ctx) }() // it has only read
	return ReadDefaults(ctx, conn, blank)
}
