package proxy

import (
	"strings"
	"testing"

	"ringside/internal/rig"
	"ringside/resp"
)

// badKeyCounts returns calls with a wrong number of keys, for every built-in command that takes such a number.
func badKeyCounts() []string {
	calls := []string{
		"XREAD COUNT 1 a", "XREAD STREAMS {1}a {1}b 0", "XREAD COUNT 1 STREAMS a", "XREAD BLOCK 0 STREAMS a",
		"XREADGROUP GROUP g c NOACK a b", "XREADGROUP GROUP g c BLOCK 0 STREAMS a",
		"EVAL s -1", "EVAL s x", "FCALL f 1",
	}
	for info := range withSubcommands(resp.Commands()) {
		for _, spec := range info.KeySpecs {
			if spec.Find != resp.FindKeyNum {
				continue
			}
			for _, count := range []string{"x", "-1", "0", "3", "+1", "01", "1.0", "''", "99999999999999999999"} {
				if count != "0" || !info.Flags.Has(resp.FlagNoMandatoryKeys) {
					calls = append(calls, info.Name+strings.Repeat(" 1", spec.Index-1)+" "+count+" {1}k LEFT")
				}
			}
		}
	}
	return calls
}

func TestABadNumberOfKeysFailsAsInRedis(t *testing.T) {
	t.Parallel()
	b := start(t, 2, nil)
	w, direct := b.dial(), dial(t, rig.Redis(t).Addr())
	calls := badKeyCounts()
	if len(calls) < 150 {
		t.Errorf("only %d calls", len(calls))
	}
	for _, call := range calls {
		// Such a call ties a transaction to no server, wherever it stands.
		for _, c := range []string{
			call, "MULTI", call, "EXEC", "MULTI", call, "INCR {1}n", call, "EXEC",
			"WATCH {1}n", call, "MULTI", call, "EXEC",
		} {
			if got, want := w.do(c), direct.do(c); got != want {
				t.Fatalf("%s, with %s: %q, want %q", c, call, got, want)
			}
		}
	}
}

// A command that is not offered is not offered inside MULTI either, whether or not it has keys.
func TestRefusedCommandsAreRefusedInsideMulti(t *testing.T) {
	t.Parallel()
	w := start(t, 1, nil).dial()
	for _, call := range []string{"PFDEBUG GETREG k", "MIGRATE h 1 k 0 1", "MIGRATE h 1 k 0 1 KEYS a"} {
		name := strings.Fields(call)[0]
		w.wantPrefix(call, "-ERR "+name+" is not offered by ringside")
		w.wantAll("MULTI", replyOK, call, "-ERR "+name+" is not offered by ringside inside MULTI\r\n",
			"EXEC", refusalOf(errExecAbort))
	}
}
