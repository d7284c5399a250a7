package config

import "testing"

func TestAConnectionStringIsChecked(t *testing.T) {
	for _, dsn := range []string{"postgres://u@h:x/app", "postgres://u@a:5432,b:x/app", "postgres://u@a,[::1/app", "mysql://h/app", "h"} {
		if CheckDSN(dsn) == nil {
			t.Errorf("%s passes", dsn)
		}
	}
}

func TestBareDropsPasswords(t *testing.T) {
	for _, c := range []struct{ dsn, want string }{
		{"postgres://u:p@h:5432/app?sslmode=disable", "postgres://u@h:5432/app?sslmode=disable"},
		{"postgresql://h/app?password=p&application_name=x&sslpassword=q", "postgresql://h/app?application_name=x"},
		{"postgres://u@h/app", "postgres://u@h/app"},
		{"host=h password='a b' user=u", "host=h  user=u"},
		{"host=h sslpassword=x", "host=h"},
		{"postgres://u:p@a:5432,b,[::1]:5433/app?target_session_attrs=read-write", "postgres://u@a:5432,b,[::1]:5433/app?target_session_attrs=read-write"},
		{"host=a,b port=5432,5433 password=p", "host=a,b port=5432,5433"},
		{"", ""},
	} {
		if got := DSN(c.dsn).Bare(); got != c.want {
			t.Errorf("%s: %q, want %q", DSN(c.dsn), got, c.want)
		}
		if err := CheckDSN(c.dsn); err != nil && c.dsn != "" {
			t.Errorf("%s: %v", DSN(c.dsn), err)
		}
		if c.want != "" && (DSN(c.want).HasPassword() || DSN(c.want).String() != c.want) {
			t.Errorf("%s: shown as %s", c.want, DSN(c.want))
		}
	}
}

func TestNoSpellingOfAPasswordIsShownOrShared(t *testing.T) {
	for _, c := range []struct{ dsn, shown, bare string }{
		{"postgres://u@h/app?pass%77ord=hush", "postgres://u@h/app?pass%77ord=***", "postgres://u@h/app"},
		{"postgres://h/app?%70%61%73%73%77%6F%72%64=hush", "postgres://h/app?%70%61%73%73%77%6F%72%64=***", "postgres://h/app"},
		{"postgres://h/app?a=1&ssl%70assword=hush", "postgres://h/app?a=1&ssl%70assword=***", "postgres://h/app?a=1"},
		{"postgres://h/app?PassWord=hush", "postgres://h/app?PassWord=***", "postgres://h/app"},
		{"postgres://h/app? password =hush", "postgres://h/app? password =***", "postgres://h/app"},
		{"postgres://h/app?password=x#hush", "postgres://h/app?password=***", "postgres://h/app"},
		{"postgres://h/app?a=1#2&password=hush", "postgres://h/app?a=1#2&password=***", "postgres://h/app?a=1#2"},
		{"postgres://h:5432/app?password=x@hush", "postgres://h:5432/app?password=***", "postgres://h:5432/app"},
		{"postgres://h?password=x@hush", "postgres://h?password=***", "postgres://h"},
		{"postgres://h/app?oauth_client_secret=hush", "postgres://h/app?oauth_client_secret=***", "postgres://h/app"},
		{"postgres://u:1?hush@h/app", "postgres://u:***@h/app", "postgres://u@h/app"},
		{"postgres://u:1#hush@h/app", "postgres://u:***@h/app", "postgres://u@h/app"},
		{"postgres://u:x@hush@h/app", "postgres://u:***@h/app", "postgres://u@h/app"},
		{"host=h SSLPassword = 'x hush'", "host=h SSLPassword =***", "host=h"},
		{"user=u host= password=hush", "user=u host=***", "user=u"},
		{"Host=h;Username=u;Password=hush;Database=app", "Host=***", ""},
	} {
		d := DSN(c.dsn)
		if err := CheckDSN(c.dsn); err != nil || !d.HasPassword() {
			t.Errorf("%s: check: %v; has a password: %v", c.dsn, err, d.HasPassword())
		}
		if d.String() != c.shown || d.Bare() != c.bare {
			t.Errorf("%s is shown as %q and shared as %q, want %q and %q", c.dsn, d, d.Bare(), c.shown, c.bare)
		}
		if DSN(c.bare).HasPassword() {
			t.Errorf("%s has a password", c.bare)
		}
	}
}
