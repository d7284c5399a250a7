package sql

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ringside/internal/local/realredis"
	"ringside/internal/rig"
)

// Sessions of SQL clients present the certificate of the shard's DSN. requirements.md has these two set-ups.
func TestAShardThatDemandsClientCertificates(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := startServers(t, plan{config: "invalidation: off"}, 1)
	authority, err := realredis.NewAuthority(t.TempDir(), "authority")
	rig.Must(t, err)
	server, err := authority.Issue("server", "127.0.0.1")
	rig.Must(t, err)
	own, err := authority.Issue("ringside")
	rig.Must(t, err)

	admin := connect(t, c.direct(0, "postgres"))
	installCertificate(t, admin, authority, server)
	installFile(admin, "pg_hba.conf", `host all postgres 127.0.0.1/32 trust
hostssl all batch 127.0.0.1/32 scram-sha-256 clientcert=verify-ca
hostssl all all 127.0.0.1/32 cert map=sidecars
`)
	installFile(admin, "pg_ident.conf", "sidecars ringside ringside\nsidecars ringside app\n")
	admin.exec(fmt.Sprintf("alter role batch password '%s'", password))
	admin.exec("alter system set ssl_ca_file = 'root.crt'")
	admin.exec("select pg_reload_conf()")
	secure := strings.Replace(c.shards[0].DSN(), "sslmode=disable",
		fmt.Sprintf("sslmode=verify-full&sslrootcert=%s&sslcert=%s&sslkey=%s", authority.CA, own.Cert, own.Key), 1)
	rig.Eventually(t, func() error { return tryLogin(secure) })
	c.Plan.Catalog, c.Plan.Shards[0].DSN = secure, secure
	s := c.Add().MustStart()

	for _, user := range []string{"app", "batch"} {
		connect(t, dsn(s.Postgres, user, "app")).want(user+"|/CN=ringside",
			"select current_user, client_dn from pg_stat_ssl where pid = pg_backend_pid()")
	}
	rig.Must(t, loginRefused(dsn(s.Postgres, "other", "app"), "28000", "pg_ident.conf"))
}

// installCertificate makes a server offer TLS after its next reload. The authority's certificate becomes root.crt.
func installCertificate(t *testing.T, admin *client, authority *realredis.Authority, server realredis.Certificate) {
	t.Helper()
	files := map[string]string{"root.crt": authority.CA, "server.crt": server.Cert, "server.key": server.Key}
	for name, path := range files {
		text, err := os.ReadFile(path)
		rig.Must(t, err)
		installFile(admin, name, string(text))
	}
	rig.Must(t, os.Chmod(filepath.Join(admin.exec("show data_directory"), "server.key"), 0o600))
	admin.exec("alter system set ssl = on")
}

// installFile has a server write a file into its data directory, since it may run as another user than the test.
func installFile(admin *client, name, text string) {
	object := admin.exec("select lo_from_bytea(0, $1)", []byte(text))
	admin.exec("select lo_export($1, $2)", object, filepath.Join(admin.exec("show data_directory"), name))
}
