package pgpool

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"
)

// trustSystemIssuers lets sslmode=verify-ca without sslrootcert check only that the system trusts the issuer. pgx would
// check the host name too, which cuts off a cluster that a release has served with a private issuer in the system's
// store. The configuration warns of such a DSN, since any host's public certificate passes (GHSA-w722-7wvf-5whx).
func trustSystemIssuers(c *pgconn.Config) error {
	attempts := []*tls.Config{c.TLSConfig}
	for _, fallback := range c.Fallbacks {
		attempts = append(attempts, fallback.TLSConfig)
	}
	for _, attempt := range attempts {
		isVerifyCA := attempt != nil && attempt.VerifyPeerCertificate != nil
		if !isVerifyCA || attempt.RootCAs != nil {
			continue
		}
		roots, err := x509.SystemCertPool()
		if err != nil {
			return fmt.Errorf("needs sslrootcert, since the system's certificates cannot be read: %w", err)
		}
		attempt.RootCAs = roots
	}
	return nil
}
