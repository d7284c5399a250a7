package main

import (
	"fmt"
	"strings"

	"ringside/internal/display"
)

// hint returns the commands to try next, one on a line after its purpose, in a form that a shell takes as it is. They
// are those of the README, in its order. program is as the user called it.
func (r demoReady) hint(program string, spareIsFree bool) string {
	first := r.Sidecars[0]
	last := r.Sidecars[len(r.Sidecars)-1]
	var b strings.Builder
	to := func(purpose, command string) { fmt.Fprintf(&b, "to %s: %s\n", purpose, command) }
	if r.cachesBooks {
		to("run a join that is cached", first.psql("-Atc", "SELECT count(*) FROM books JOIN authors USING (author_id)"))
		to("change its result", last.psql("-c", "INSERT INTO books VALUES (1, 'Emma')"))
	}
	to("write a row as a Redis key", first.redisCLI(`SET user:42 '{"visits":7}'`))
	to("change that row by SQL", first.psql("-c", "UPDATE users SET name = 'Ada' WHERE id = 42"))
	to("read it", last.redisCLI("GET user:42"))
	if spareIsFree {
		spare := r.Spares[0]
		add := display.ShellLine(program, "cache", "add", spare.Name, spare.Addr, "--wait", "-c", first.Config)
		to("add the spare cache server", add)
	}
	if r.Rows > 0 {
		to("run a load test", display.ShellLine(program, "loadtest", "--demo", r.file(), "--warm"))
	}
	return b.String()
}

// psql returns a command that sends sql to the sidecar. sql must have nothing that a shell expands in double quotes.
func (s demoSidecar) psql(flags, sql string) string {
	url, _, _ := strings.Cut(s.Postgres, "?") // psql needs no sslmode, and a shell would need quotes for it
	return fmt.Sprintf(`psql %s %s "%s"`, url, flags, sql)
}

// redisCLI returns a command that sends arguments, which are quoted for a shell, to the sidecar.
func (s demoSidecar) redisCLI(arguments string) string {
	_, port, _ := strings.Cut(s.Redis, ":")
	return "redis-cli -p " + port + " " + arguments
}
