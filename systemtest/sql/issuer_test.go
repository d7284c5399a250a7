package sql

import (
	"strings"
	"testing"

	"ringside/internal/local/realredis"
	"ringside/internal/rig"
)

// Guards P13: anybody can get a certificate from an issuer that the system trusts, so with such an issuer
// sslmode=verify-ca must not accept one for another host. With a named issuer it does, as libpq does.
func TestVerifyCAAcceptsAnotherHostOnlyFromANamedIssuer(t *testing.T) {
	t.Parallel()
	c := startServers(t, plan{}, 1)
	authority, err := realredis.NewAuthority(t.TempDir(), "authority")
	rig.Must(t, err)
	server, err := authority.Issue("server", "db.test")
	rig.Must(t, err)
	admin := connect(t, c.direct(0, "postgres"))
	installCertificate(t, admin, authority, server)
	admin.exec("select pg_reload_conf()")
	withMode := func(mode string) string { return strings.Replace(c.shards[0].DSN(), "=disable", "="+mode, 1) }
	rig.Eventually(t, func() error { return tryLogin(withMode("require")) })

	initWith := func(mode string, env ...string) rig.Result {
		args := []string{rig.Program(t), "init", "--redis", c.Plan.Caches[0].Addr, "--postgres", withMode(mode)}
		return rig.Command{Env: env}.Run(t, args...)
	}
	trustsIssuer := "SSL_CERT_FILE=" + authority.CA
	initWith("verify-full", trustsIssuer).Fails("cannot validate certificate for 127.0.0.1")

	const reason = "sslmode=verify-ca without a root certificate uses the system roots and verifies the host name"
	initWith("verify-ca", trustsIssuer).Fails(reason)

	c.Plan.Env = append(c.Plan.Env, trustsIssuer)
	c.Plan.Catalog, c.Plan.Shards[0].DSN = withMode("verify-ca"), withMode("verify-ca")
	refused := c.Add()
	rig.Must(t, refused.Launch())
	rig.Await(t, "the sidecar says why it does not log in", func() bool {
		return strings.Contains(refused.Printed(), reason)
	})
	rig.Must(t, refused.Kill())

	named := withMode("verify-ca&sslrootcert=" + authority.CA)
	c.Plan.Catalog, c.Plan.Shards[0].DSN = named, named
	s := c.Add().MustStart()
	connect(t, dsn(s.Postgres, "app", "app")).want("t", "select ssl from pg_stat_ssl where pid = pg_backend_pid()")
}
