package pgpool

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

func TestConfigure(t *testing.T) {
	for _, name := range []string{"PGAPPNAME", "PGCONNECT_TIMEOUT", "PGOPTIONS", "PGTZ"} {
		t.Setenv(name, "")
	}
	type params = map[string]string
	const second = time.Second
	for _, c := range []struct {
		name, dsn string
		options   Options
		timeout   time.Duration
		params    params
	}{
		{name: "nothing is asked for"},
		{name: "the DSN is kept", dsn: "connect_timeout=7 application_name=a lock_timeout=9",
			timeout: 7 * second, params: params{"application_name": "a", "lock_timeout": "9"}},
		{name: "pool settings do not reach the server", dsn: "pool_max_conns=7"},

		{name: "default name", options: Options{ApplicationName: "b"}, params: params{"application_name": "b"}},
		{name: "the DSN's name wins", dsn: "application_name=a", options: Options{ApplicationName: "b"},
			params: params{"application_name": "a"}},
		{name: "forced name", dsn: "application_name=a",
			options: Options{ApplicationName: "b", ForceApplicationName: true}, params: params{"application_name": "b"}},

		{name: "default timeout", options: Options{ConnectTimeout: 3 * second}, timeout: 3 * second},
		{name: "a longer timeout is cut", dsn: "connect_timeout=7", options: Options{ConnectTimeout: 3 * second},
			timeout: 3 * second},
		{name: "a shorter timeout wins", dsn: "connect_timeout=1", options: Options{ConnectTimeout: 3 * second},
			timeout: second},
		{name: "forced timeout", dsn: "connect_timeout=1",
			options: Options{ConnectTimeout: 3 * second, ForceConnectTimeout: true}, timeout: 3 * second},

		{name: "timeouts are no start-up parameters",
			options: Options{StatementTimeout: 2 * second, LockTimeout: second / 2, IdleInTransactionTimeout: second}},
		{name: "replication", dsn: "client_encoding=latin1", options: Options{Replication: true, UTF8: true},
			params: params{"replication": "database", "client_encoding": "UTF8"}},
		{name: "nor are other settings", dsn: "search_path=app",
			options: Options{FixedFormats: true, Settings: params{"jit": "off"}}, params: params{"search_path": "app"}},
	} {
		conf, err := Configure("host=127.0.0.1 "+c.dsn, c.options)
		if err != nil {
			t.Errorf("%s: %v", c.name, err)
			continue
		}
		if cc := conf.ConnConfig; cc.ConnectTimeout != c.timeout || !maps.Equal(cc.RuntimeParams, c.params) {
			t.Errorf("%s: got %v and %v, want %v and %v", c.name, cc.ConnectTimeout, cc.RuntimeParams, c.timeout, c.params)
		}
	}
}

func TestTheErrorOfADSNShowsNoSecret(t *testing.T) {
	for _, dsn := range []string{"", "host=a password='hush", "postgres://u:hush@h/d?sslmode=hush"} {
		if err := CheckDSN(dsn); err == nil || !strings.HasPrefix(err.Error(), "dsn ") || strings.Contains(err.Error(), "hush") {
			t.Errorf("%q: %v", dsn, err)
		}
	}
}

func TestTheServersRoleIsCheckedWhateverTheDSNSays(t *testing.T) {
	t.Parallel()
	db := newDatabase(t)
	for _, c := range []struct {
		dsn               string
		standby, connects bool
	}{
		{"&target_session_attrs=standby", false, true},
		{"&target_session_attrs=any", true, false},
		{"&target_session_attrs=any&default_transaction_read_only=on", false, false},
	} {
		conf, err := Configure(db.dsn+c.dsn, Options{Standby: c.standby})
		if err != nil {
			t.Fatal(err)
		}
		conn, err := pgx.ConnectConfig(t.Context(), conf.ConnConfig)
		if err == nil {
			_ = conn.Close(t.Context())
		}
		if (err == nil) != c.connects {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
