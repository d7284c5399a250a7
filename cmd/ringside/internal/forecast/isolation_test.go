package forecast

import (
	"strings"
	"testing"
)

func TestReadsAboveReadCommittedDoNotQualify(t *testing.T) {
	const (
		raise       = "SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL SERIALIZABLE"
		lower       = "SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL READ COMMITTED"
		beginStrict = "BEGIN ISOLATION LEVEL REPEATABLE READ"
	)
	ofReporter := quick(20, raise)
	ofReporter.Role = "reporter"
	for name, c := range map[string]struct {
		startsStrict bool
		entries      []Entry // beside a million reads, in 20 sessions
		want         Verdict // NotWorthIt: no read qualifies; WorthATry: some may not
	}{
		"the role's default":        {true, nil, NotWorthIt},
		"BEGIN, for ten reads each": {false, []Entry{quick(1e5, beginStrict), quick(1e5, "commit")}, NotWorthIt},
		"SET TRANSACTION": {
			false, []Entry{quick(5e5, "begin"), quick(5e5, "set transaction isolation level serializable")}, NotWorthIt,
		},
		"each session's characteristics": {false, []Entry{quick(20, raise)}, NotWorthIt},
		"each session's setting": {
			false, []Entry{quick(20, "/* a */ set default_transaction_isolation to 'repeatable read'")}, NotWorthIt,
		},
		"one session":              {false, []Entry{quick(1, raise)}, WorthATry},
		"raised and lowered again": {false, []Entry{quick(500, raise), quick(500, lower)}, WorthATry},
		"a level that the server hides": {
			false, []Entry{quick(20, "SET default_transaction_isolation = $1")}, WorthATry,
		},
		"one session lowers the default":  {true, []Entry{quick(1, lower)}, WorthATry},
		"each session lowers the default": {true, []Entry{quick(20, lower)}, WorthIt},
		"BEGIN lowers the default":        {true, []Entry{quick(1e5, "begin isolation level read committed")}, WorthIt},
		"another role's sessions":         {false, []Entry{ofReporter}, WorthIt},
		"a few reports":                   {false, []Entry{quick(100, beginStrict)}, WorthIt},
		"read-only sessions": {
			false, []Entry{quick(20, "set session characteristics as transaction read only")}, WorthIt,
		},
	} {
		reads := quick(1e6, byAuthor)
		reads.Strict = c.startsStrict
		s := blog(append(c.entries, reads, quick(1e3, insertPost))...)
		s.Sessions = 20
		r := estimate(t, s)
		st := statementWith(t, r, "from posts")
		qualifies := c.want != NotWorthIt
		if r.Verdict != c.want || st.Qualifies != qualifies || (r.Qualifying > 1) != qualifies {
			t.Errorf("%s: %s, %v%% qualify, %+v; want %s", name, r.Verdict, r.Qualifying, st, c.want)
		}
		if namesLevel := strings.Contains(st.Reason, "above READ COMMITTED"); namesLevel != (c.want != WorthIt) {
			t.Errorf("%s: the reason is %q", name, st.Reason)
		}
	}
}
