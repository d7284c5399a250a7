package config

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgconn"
)

func TestRedact(t *testing.T) {
	for text, want := range map[string]string{
		"h:6379":               "h:6379",
		"redis://[::1]:6379/0": "redis://[::1]:6379/0",
		"postgres://u@h:5432/app?sslmode=require":   "postgres://u@h:5432/app?sslmode=require",
		"host=h dbname=app":                         "host=h dbname=app",
		"rediss://default:pw@h:6379":                "rediss://default:***@h:6379",
		"redis://pw@h":                              "redis://***@h",
		"postgres://app:p@ss#w/rd@h/db":             "postgres://app:***@h/db",
		"postgres://app:pw":                         "postgres://app:***",
		"postgres://h/db;password=pw":               "postgres://h/db;password=***",
		"postgres://h/db?password=p&w":              "postgres://h/db?password=***",
		"host=h password='p w' dbname=app":          "host=h password=*** dbname=app",
		"host=h passwd=pw":                          "host=h passwd=***",
		"postgres://h/db?pass=pw&passfile=f":        "postgres://h/db?pass=***&passfile=f",
		"host=h password=p w":                       "host=h password=***",
		"Host=h;Password=p w;Database=app":          "Host=h;Password=***",
		"jdbc:postgresql://h/db?user=u&password=pw": "jdbc:postgresql://h/db?user=u&password=***",
		"mysql://h/db?pass%77ord=pw":                "mysql://h/db?***",
		`{"host": "h", "password": "pw"}`:           `{"host": "h", "password":***`,
	} {
		if got := Redact(text); got != want {
			t.Errorf("%s is shown as %s, want %s", text, got, want)
		}
	}
}

func TestRedactIn(t *testing.T) {
	args := []string{"--to=redis://u:a@h", `password=x"y`, "user:ada@example.com"}
	const message = `a bad "redis://u:a@h", "password=x\"y", password=x"y or user:ada@example.com`
	const want = `a bad "redis:***@h", "password=***", password=*** or user:ada@example.com`
	if got := RedactIn(message, args); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestParseDSN(t *testing.T) {
	for _, dsn := range []string{
		"postgres://u:p%40@h:1,[::1]:2/app?sslmode=require", "postgres://h:5432/app?user=me@server",
		"postgres://u:p@h?sslrootcert=/home/a@b/ca.pem", "postgres://u:p@h/app?application_name=a:b@c/d",
		"postgres://u:p@h/my@db", "postgres://u@h/my@db", "postgres:///app?host=/run/postgresql", "postgres://u:a=b;c:d@h",
		"host=h password=a;b=c", "host=h options='-c password_encryption=md5'", "host=h password=a://b:c@d",
	} {
		if got, err := ParseDSN(dsn); string(got) != dsn || err != nil {
			t.Errorf("%s, which the driver reads rightly, became %s: %v", dsn, string(got), err)
		}
	}
	for text, want := range map[string]string{
		" PostgreSQL://h/App\n":          "postgresql://h/App",
		"postgres://app:p@ss#w/rd@h/db":  "postgres://app:p%40ss%23w%2Frd@h/db",
		"postgres://app:12/a b?@h:1":     "postgres://app:12%2Fa%20b%3F@h:1",
		"postgres://me@server:pw@h/db":   "postgres://me%40server:pw@h/db",
		"postgres://h?password=p@w":      "postgres://h?password=p%40w",
		"Host=h;Username=u;Password=pw":  "has semicolons between its settings",
		"Server=h; Database=app":         "has semicolons between its settings",
		"jdbc:postgresql://h/db":         "is a JDBC URL",
		"host= password=pw":              "has a password within another of its parts",
		"URL=postgres://u:pw@h/db":       "has a password within another of its parts",
		"postgres://h/db&password=pw":    "has a password within another of its parts",
		"postgres://h/db?password=p&w":   "has a parameter without =",
		"postgres://app:100%@h/db":       "must be a PostgreSQL connection string",
		"postgresql+psycopg://u:p@h/app": `names a driver, as for SQLAlchemy: leave out "+psycopg"`,
		"Postgres+pg8000://u:p@h/app":    `names a driver, as for SQLAlchemy: leave out "+pg8000"`,
		"mysql+pymysql://u:p@h/app":      "must be a PostgreSQL connection string",
	} {
		dsn, err := ParseDSN(text)
		if string(dsn) != want && (err == nil || !strings.HasPrefix(err.Error(), want)) {
			t.Errorf("%s: %s, %v; want %s", text, string(dsn), err, want)
		}
	}
}

// awkward are pieces of passwords that mean something in a URL, a connection string or YAML.
var awkward = []string{
	"", "@", "#", "/", " ", "?", ":", "%", "%40", "'", `"`, `\`, "&", ";", ",", "=", "+", "[", "\n", "\t", "ü", "$&", "${X}",
	"@h/", "@h:1/db?", "/a@b", "@h&user=", "://", ": ", " #", "?password=",
}

// FuzzAPasswordArrivesIntact puts a variable in each place of a password, and asks the driver what it reads.
func FuzzAPasswordArrivesIntact(f *testing.F) {
	for _, piece := range awkward {
		f.Add(piece + "a" + piece)
	}
	f.Fuzz(func(t *testing.T, password string) {
		password = "p" + strings.ReplaceAll(password, "\x00", "") // no variable is empty or has a NUL
		m := machine{host: "a", root: true, getenv: func(name string) string {
			return map[string]string{"PW": password, "AT": "h:1", "LOGIN": "u:" + password}[name]
		}}
		for _, dsn := range []string{
			"postgres://u:${PW}@${AT}/db", "postgres://${LOGIN}@h:1/db", "postgres://u@h:1/db?password=${PW}&a=b",
			"user=u password=${PW} host=h port=1 dbname=db", "a='b c' user=u host=h port=1 password = '${PW}' dbname=db",
			"a=${UNSET:-} user=u host=h port=1 dbname=db password=${PW}",
		} {
			text := fmt.Sprintf("catalog: { dsn: %q }\ncaches: [{ name: c1, addr: 'redis://${PW}@${AT}' }]", dsn)
			c, err := parse("f", []byte(text), m)
			if err != nil {
				t.Fatalf("%s: %v", dsn, err)
			}
			read, err := pgconn.ParseConfig(string(c.Catalog.DSN))
			if err != nil {
				t.Fatalf("%s: %v", dsn, err)
			}
			if read.Password != password || read.User != "u" || read.Host != "h" || read.Port != 1 || read.Database != "db" {
				t.Errorf("the driver misreads %q", string(c.Catalog.DSN))
			}
			if s := c.Caches[0]; string(s.Password) != password || s.Addr != "h:1" {
				t.Errorf("the cache server is %s, with the password %q", s.Addr, string(s.Password))
			}
		}
	})
}

var likeAQuery = regexp.MustCompile(`(?s)@.*\?.*=`)

// FuzzNoPasswordIsShown writes an unescaped password into each form of address, and that into each kind of key. Its two
// ends must be in no output, nor in what the driver prints of a connection that fails.
func FuzzNoPasswordIsShown(f *testing.F) {
	for _, piece := range awkward {
		f.Add(piece)
	}
	f.Fuzz(func(t *testing.T, middle string) {
		// A file and a command line are UTF-8. With "@host?key=" in its password, a URL is another well-formed one.
		if !utf8.ValidString(middle) || likeAQuery.MatchString(middle) {
			return
		}
		password := "Hush" + middle + "Hush"
		quoted := "'" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(password) + "'"
		forms := []string{
			"postgres://u:" + password + "@h/db", "postgresql://u:" + password + "@h:5432/db?sslmode=disable",
			"rediss://default:" + password + "@h:6379", "redis://:" + password + "@h/1", "u:" + password + "@h:6379",
			"host=h password=" + quoted + " dbname=db", "sslpassword=" + quoted, "h:6379,password=" + password,
			"Host=h;Username=u;Password=" + password + ";Database=db", "URL=postgres://u:" + password + "@h/db",
			"jdbc:postgresql://h/db?user=u&password=" + password, "postgres://h/db;password=" + password,
			"postgresql+psycopg2://u:" + password + "@h/db",
		}
		if !strings.Contains(middle, "=") { // else the rest of the password is a well-formed setting of its own
			forms = append(forms, "postgres://h/db?password="+password, "host=h password="+password)
		}
		for _, form := range forms {
			for what, shown := range outputsOf(form) {
				if strings.Contains(strings.ToLower(shown), "hush") {
					t.Errorf("%s of %q: %s", what, form, shown)
				}
			}
		}
	})
}

// outputsOf returns all that may be printed of an address, by where it comes from.
func outputsOf(address string) map[string]string {
	shown := map[string]string{
		"Redact": Redact(address), "String": DSN(address).String(),
		"RedactIn": RedactIn(fmt.Sprintf("%s %[1]q", address), []string{address}),
	}
	if dsn, err := ParseDSN(address); err == nil {
		shown["Bare"] = dsn.Bare()
		if read, err := pgconn.ParseConfig(string(dsn)); err == nil {
			shown["the driver"] = fmt.Sprint(read.Host, read.User, read.Database)
		}
	}
	for _, file := range []string{
		"catalog: { dsn: VALUE }", "caches: [{ name: c1, addr: VALUE }]", "name: VALUE", "data_dir: VALUE",
		"gossip: { join: [VALUE], advertise: VALUE, listen: VALUE }", "log: { level: VALUE }", "view_ttl: VALUE",
		"default_cache: { username: VALUE, password: x, tls: { ca: VALUE } }", "VALUE: x", "VALUE", "loops: VALUE",
		oneShard + "keyspaces: [{ name: VALUE, table: VALUE, value: VALUE, shard_by: VALUE, ttl: 1m }]",
	} {
		c, err := parse("f", []byte(strings.ReplaceAll(file, "VALUE", strconv.Quote(address))), testMachine())
		if err != nil {
			shown[file] = err.Error()
		} else {
			shown[file] = fmt.Sprint(string(c.Masked()), c.Warnings())
		}
	}
	return shown
}
