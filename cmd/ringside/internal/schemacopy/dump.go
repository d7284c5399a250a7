package schemacopy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"

	"ringside/internal/display"
)

// dump returns the home shard's schema as SQL. The same schema gives the same text.
func (r Request) dump(ctx context.Context, from home) (string, error) {
	version, err := pgDump(ctx, "", "--version")
	if err := judgeProgram(version, err, from.Major); err != nil {
		return "", err
	}
	login, role, err := r.login(r.From)
	if err != nil {
		return "", err
	}
	text, err := pgDump(ctx, passwordOf(cmp.Or(r.Role, role), r.FromSecret),
		"--schema-only", "--no-publications", "--no-subscriptions", "--no-tablespaces",
		"--encoding=UTF8", "--no-password", fmt.Sprintf("--lock-wait-timeout=%d", lockTimeout.Milliseconds()),
		"--dbname="+withParameter(login, "options", "-c standard_conforming_strings=on"))
	switch {
	case err == nil:
		return withoutPsql(text), nil
	case strings.Contains(err.Error(), "permission denied"):
		return "", fmt.Errorf("%w%s", err, asSuperuser)
	case strings.Contains(err.Error(), "invalid URI query parameter"),
		strings.Contains(err.Error(), "connection option"):
		return "", fmt.Errorf("%w: give the home shard's DSN without that parameter in --copy-from", err)
	}
	return "", err
}

// pgDump returns the program's output. An error has what it printed. password may be empty.
func pgDump(ctx context.Context, password string, arguments ...string) (string, error) {
	cmd := exec.CommandContext(ctx, "pg_dump", arguments...)
	cmd.Env = append(os.Environ(), "LC_ALL=C", "PGCONNECT_TIMEOUT="+strconv.Itoa(int(connectTimeout.Seconds())))
	if password != "" {
		cmd.Env = append(cmd.Env, "PGPASSWORD="+password)
	}
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("pg_dump has failed (%w): %s", exit, display.OneLine(string(exit.Stderr)))
	}
	return string(out), err
}

var programVersion = regexp.MustCompile(`\(PostgreSQL\) (\d+)`)

// judgeProgram decides on the result of pg_dump --version, for a server of a major version. Pure.
func judgeProgram(version string, err error, server int) error {
	cure := fmt.Sprintf("install PostgreSQL's client programs of version %d or newer "+
		"(Debian: postgresql-client-%[1]d), and put them first on the PATH", server)
	if err != nil {
		return fmt.Errorf("--copy-schema needs pg_dump: %w: %s", err, cure)
	}
	if m := programVersion.FindStringSubmatch(version); m != nil {
		if major, _ := strconv.Atoi(m[1]); major < server {
			return fmt.Errorf("pg_dump is of version %d, and cannot read a newer server: %s", major, cure)
		}
	}
	return nil
}

var (
	// restriction is the command by which pg_dump keeps psql from running other commands. Its key is random.
	restriction = regexp.MustCompile(`(?m)^\\restrict (\w+)\n`)
	// extensionComment is the extension's own comment, which only its owner may repeat.
	extensionComment = regexp.MustCompile(
		`(?m)^-- Name: EXTENSION .*; Type: COMMENT;.*\n--\n\nCOMMENT ON EXTENSION \S+ IS '(?:[^']|'')*';\n`)
)

// withoutPsql removes the two lines of a dump that are no SQL. Pure.
func withoutPsql(dump string) string {
	m := restriction.FindStringSubmatch(dump)
	if m == nil {
		return dump
	}
	return strings.NewReplacer(m[0], "", `\unrestrict `+m[1]+"\n", "").Replace(dump)
}

// adapt removes the statements of a dump that a fit target may refuse. It has these schemas already, whose names are
// quoted. Pure.
func adapt(dump string, schemas []string) string {
	dump = strings.Replace(dump, "\nSET transaction_timeout = 0;\n", "\n", 1) // unknown before PostgreSQL 17
	for _, name := range schemas {
		dump = strings.Replace(dump, "\n--\n\nCREATE SCHEMA "+name+";\n", "\n--\n", 1)
	}
	return extensionComment.ReplaceAllLiteralString(dump, "")
}

// withParameter returns a connection string in which one parameter has another value. Pure.
func withParameter(dsn, name, value string) string {
	if !strings.HasPrefix(dsn, "postgres://") && !strings.HasPrefix(dsn, "postgresql://") {
		return fmt.Sprintf("%s %s='%s'", dsn, name, strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(value))
	}
	head, query, _ := strings.Cut(dsn, "?")
	var kept []string
	for parameter := range strings.SplitSeq(query, "&") {
		if parameter != "" && !strings.HasPrefix(parameter, name+"=") {
			kept = append(kept, parameter)
		}
	}
	kept = append(kept, name+"="+strings.ReplaceAll(url.QueryEscape(value), "+", "%20"))
	return head + "?" + strings.Join(kept, "&")
}
