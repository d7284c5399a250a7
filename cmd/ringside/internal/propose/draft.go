package propose

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"ringside/sidecar/config"
)

// Options are the flags that init and serve share. An empty one gets its default.
type Options struct {
	Redis                 []string // the cache servers: URLs, addresses, or env:NAME
	Listen, Admin, Gossip string
	Join                  []string
	Name, DataDir         string
}

// InputError is a fault of the options, found without asking a server.
type InputError struct{ error }

func inputErrorf(format string, args ...any) error { return InputError{fmt.Errorf(format, args...)} }

// The environment variables that a proposed configuration refers to.
const (
	tokenVariable            = "RINGSIDE_TOKEN"
	passwordVariable         = "RINGSIDE_PASSWORD"
	gossipKeyVariable        = "RINGSIDE_GOSSIP_KEY"
	cachePasswordVariable    = "RINGSIDE_CACHE_PASSWORD"
	sentinelPasswordVariable = "RINGSIDE_SENTINEL_PASSWORD"
	postgresPasswordVariable = "RINGSIDE_POSTGRES_PASSWORD"
	dsnVariable              = "RINGSIDE_DSN"
)

// variable is an environment variable that holds a secret.
type variable struct {
	name  string
	value string // what the user gave; empty if the user is still to choose it
	what  string // says which value that is, without showing it
}

// draft is a configuration in the making.
type draft struct {
	Options
	getenv func(string) string

	servers  []server
	common   login     // of all servers, and of those that are added later; zero if they differ
	database *database // nil: plain keys only
	pool     *pool     // nil: not from twemproxy

	password    string // the variable with the clients' password; empty: they need none
	ownPassword string // the default of that variable in the text; empty: it has none
	token       string // for the text, unless the environment has one; empty: the text has none
	split       bool   // split_transactions: true
	whole       bool   // database 0 is whole on the only server
	stateDir    string // data_dir as it stands in the text, unless Options.DataDir is given; empty: the default
	variables   []variable
	warnings    []string

	ringFound bool // see findRing
}

func (d *draft) warnf(format string, args ...any) {
	d.warnings = append(d.warnings, fmt.Sprintf(format, args...))
}

// refer notes that the text refers to a variable.
func (d *draft) refer(v variable) {
	if !slices.ContainsFunc(d.variables, func(known variable) bool { return known.name == v.name }) {
		d.variables = append(d.variables, v)
	}
}

// flagNames turns the keys in a fault of the rendered text into the flags and variables that gave their values.
var flagNames = strings.NewReplacer(
	"redis.listen", "--listen", "admin.listen", "--admin", "gossip.listen", "--gossip", "gossip.join", "--join",
	"postgres.listen", "--sql-listen",
	"data_dir", "--data-dir", "admin.token", tokenVariable, "gossip.keys[0]", gossipKeyVariable,
)

// load returns the configuration that the draft comes to once its variables are set.
func (d *draft) load() (*config.Config, error) {
	cfg, err := config.Parse("the command line", d.render(), func(name string) string {
		i := slices.IndexFunc(d.variables, func(v variable) bool { return v.name == name })
		switch {
		case i < 0:
			return d.getenv(name)
		case d.variables[i].value == "":
			return "to-be-chosen"
		}
		return d.variables[i].value
	})
	if faults, ok := errors.AsType[config.Errors](err); ok {
		message := flagNames.Replace(faults[0].Msg)
		if strings.HasPrefix(message, "name ") {
			message = "--" + message
		}
		return nil, InputError{errors.New(message)}
	}
	return cfg, err
}

// fromEnvironment follows a flag's value of the form env:NAME, and returns that name. Other values stand for
// themselves.
func (d *draft) fromEnvironment(flag, text string) (value, name string, err error) {
	name, ok := strings.CutPrefix(text, "env:")
	if !ok {
		return text, "", nil
	}
	if value = d.getenv(name); value == "" {
		return "", "", inputErrorf("%s refers to the environment variable %s, which is not set or empty", flag, name)
	}
	return value, name, nil
}
