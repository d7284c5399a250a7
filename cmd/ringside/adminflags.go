package main

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"ringside/cmd/ringside/internal/adminclient"
	"ringside/internal/deployment"
	"ringside/internal/display"
	"ringside/sidecar/config"
)

const defaultAdmin = "127.0.0.1:" + adminclient.DefaultPort

// adminFlags are the flags of every subcommand that asks a sidecar.
type adminFlags struct {
	Config  string        `short:"c" type:"file" placeholder:"FILE" help:"A sidecar's configuration file, for its admin address and token."`
	Admin   *string       `placeholder:"HOST:PORT" help:"Admin address or URL of any sidecar (default: RINGSIDE_ADMIN, else 127.0.0.1:6381)."`
	Token   string        `placeholder:"TOKEN" help:"Admin token. Prefer RINGSIDE_TOKEN, which does not show in the process list."`
	Timeout time.Duration `default:"10s" placeholder:"10s" help:"How long to wait for a reply (default: 10s)."`
}

// file returns the configuration that -c names; nil without that flag.
func (f adminFlags) file(env *environment) (*config.Config, error) {
	if f.Config == "" {
		return nil, nil
	}
	return config.Load(f.Config, env.getenv)
}

// address returns the address of the sidecar to ask, and where the user has given it. file may be nil.
func (f adminFlags) address(env *environment, file *config.Config) (addr, source string) {
	switch {
	case f.Admin != nil: // even if empty: an unset shell variable must not send a change to the default sidecar
		return *f.Admin, "--admin"
	case file != nil:
		return deployment.AdminAddr(file), "admin.listen"
	}
	return cmp.Or(strings.TrimSpace(env.getenv("RINGSIDE_ADMIN")), defaultAdmin), "RINGSIDE_ADMIN"
}

// client checks the flags and returns a client of the sidecar that they name.
func (f adminFlags) client(env *environment) (*adminclient.Client, error) {
	file, err := f.file(env)
	if err != nil {
		return nil, err
	}
	addr, source := f.address(env, file)
	base, ok := adminclient.ParseAddress(addr)
	if !ok {
		return nil, misusef("%s is %q: it must be host:port or the URL of a sidecar's admin interface",
			source, config.Redact(addr))
	}
	if f.Timeout <= 0 {
		return nil, misusef("--timeout is %v: it must be more than 0", f.Timeout)
	}
	token, from := f.Token, "--token"
	if token == "" && file != nil {
		token, from = string(file.Admin.Token), "admin.token"
	}
	if token == "" {
		token, from = env.getenv("RINGSIDE_TOKEN"), "RINGSIDE_TOKEN"
	}
	if strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return nil, misusef("%s must be printable ASCII without spaces: is there a line break at its end?", from)
	}
	return adminclient.New(base, token, f.Timeout), nil
}

// queryFlags are those of a command that asks a sidecar and does not wait.
type queryFlags struct {
	adminFlags
	JSON bool `name:"json" help:"Print the result as JSON."`
}

// changeFlags are the flags of every change.
type changeFlags struct {
	Admin     adminFlags    `embed:""`
	JSON      bool          `name:"json" help:"Print the result as JSON."`
	Wait      bool          `help:"Show progress until the change completes."`
	WaitLimit time.Duration `default:"1h" placeholder:"1h" help:"Stop waiting after this long; the change continues (default: 1h)."`
}

// client checks the flags and returns a client of the sidecar that they name.
func (f *changeFlags) client(env *environment) (*adminclient.Client, error) {
	if f.Wait && f.WaitLimit <= 0 {
		return nil, misusef("--wait-limit is %v: it must be more than 0", f.WaitLimit)
	}
	return f.Admin.client(env)
}

// waiting returns the options of a wait that shows its progress on stderr.
func (f *changeFlags) waiting(env *environment) adminclient.Wait {
	line := newProgressLine(env.stderr)
	return adminclient.Wait{Limit: f.WaitLimit, Progress: line.say, End: line.end}
}

// warn prints a warning unless it is empty.
func warn(env *environment, warning string) {
	if warning != "" {
		printWarning(env, warning)
	}
}

func printWarning(env *environment, text string) {
	fmt.Fprintf(env.stderr, "ringside: warning: %s\n", env.adder.complete(display.Printable(display.OneLine(text))))
}
