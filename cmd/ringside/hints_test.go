package main

import (
	"io"
	"strings"
	"testing"
)

// The command lines are only parsed, so that none can reach a server.
func TestHints(t *testing.T) {
	const (
		withFlag    = ": name the configuration file with -c FILE"
		withoutFlag = ": name the file without a flag: ringside check-config FILE"
		ofInit      = ": that is a flag of ringside init, which prints the configuration file that this command needs"
	)
	for _, c := range []struct{ command, rest, want string }{
		{"status", "r.yaml", "unexpected argument r.yaml" + withFlag},
		{"cache drain", "c1 -f r.yaml", "unknown flag -f" + withFlag},
		{"serve", "r.yaml", "unexpected argument r.yaml" + withFlag},
		{"serve", "-f r.yaml", "unknown flag -f" + withFlag},
		{"doctor", "/etc/ringside/conf", "unexpected argument /etc/ringside/conf" + withFlag},
		{"uninstall", "r.yml --yes", "unexpected argument r.yml" + withFlag},
		{"check-config", "-c r.yaml", "unknown flag -c" + withoutFlag},
		{"check-config", "--config r.yaml", "unknown flag --config" + withoutFlag},
		{"serve", "--redis h:1 --postgres postgres://u:Hush@h/d", "unknown flag --postgres" + ofInit},
		{"serve", "--postgres=postgres://u:Hush@h/d", "unknown flag --postgres" + ofInit},
		{"serve", "--from-twemproxy n.yml", "unknown flag --from-twemproxy" + ofInit},
		{"doctor", "--redis h:1", "unknown flag --redis" + ofInit},
		{"init", "-o r.yaml", "unknown flag -o: init prints a configuration; to save it, add > ringside.yaml"},
		{"", "-c r.yaml serve", "unknown flag -c: the command comes first, as in ringside serve -c FILE"},

		// No hint fits these.
		{"status", "-x", "unknown flag -x"},
		{"serve", "--confg r.yaml", `unknown flag --confg, did you mean "--config"?`},
		{"serve", "redis://u:Hush@h", "unexpected argument redis://u:***@h"},
	} {
		args := strings.Fields(c.command + " " + c.rest)
		_, err := parseArgs(args, &environment{stdout: io.Discard, stderr: io.Discard})
		if err == nil {
			t.Errorf("%s is accepted", args)
			continue
		}
		got, help := withoutPasswords(err, args).Error(), asFarAs(err)
		if got != c.want || help != strings.TrimSpace("ringside "+c.command) {
			t.Errorf("%s, with the help of %s:\ngot  %s\nwant %s", args, help, got, c.want)
		}
	}
}
