package config

import "testing"

func TestWhichDSNsAcceptAnyHost(t *testing.T) {
	for _, c := range []struct {
		dsn  DSN
		env  map[string]string
		want bool
	}{
		{"postgres://pg/app?sslmode=verify-ca", nil, true},
		{"host=pg sslmode='verify-ca'", nil, true},
		{"host=pg", map[string]string{"PGSSLMODE": "verify-ca"}, true},
		{"host=pg sslmode=verify-full", map[string]string{"PGSSLMODE": "verify-ca"}, false},
		{"postgres://pg/app?sslmode=verify-ca&sslrootcert=ca.crt", nil, false},
		{"postgres://pg/app?sslmode=verify-ca", map[string]string{"PGSSLROOTCERT": "ca.crt"}, false},
		{"postgres://pg/app", nil, false},
	} {
		getenv := func(name string) string { return c.env[name] }
		if got := acceptsAnyHost(c.dsn, getenv); got != c.want {
			t.Errorf("%s with %v: got %v", string(c.dsn), c.env, got)
		}
	}
}
