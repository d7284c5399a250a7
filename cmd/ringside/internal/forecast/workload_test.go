package forecast

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"ringside/internal/each"
)

func TestStatementsAreJudgedByTheSidecarsRules(t *testing.T) {
	for _, c := range []struct {
		text    string
		kind    kind
		refusal string
	}{
		{"select * from users where id = $1", read, ""},
		{"/* page */ select count(*) from posts p join users u on u.id = p.author", read, ""},
		{"select * from posts where made_at > $1::timestamptz - interval $2", read, ""},
		{"select * from posts where made_at > now()", other, "it calls now"},
		{"select * from users for update", other, "it locks rows"},
		{"select * from secrets", other, "public.secrets has row security"},
		{"select * from pg_class", other, "system catalog"},
		{"select $1", other, "it reads no table"},
		{"savepoint $1", other, "it is no SELECT"},
		{"with gone as (delete from audit returning id) select * from gone", write, "it writes"},
		{"BEGIN", framing, ""},
		{"SET LOCAL role = $1", framing, ""},
		{"select set_config($1, $2, $3)", framing, ""},
		{"UNLISTEN *", framing, ""},
		{"set transaction isolation level serializable", framing, ""},
		{"SET search_path = site", setting, ""},
		{"set session datestyle to $1", setting, ""},
		{"SET default_transaction_read_only TO DEFAULT", setting, ""},
		{"RESET ALL", setting, ""},
		{"/* a */ SHOW search_path", setting, ""},
		{"SET ROLE clerk", other, "role"},
		{"set session role = 'clerk'", other, "role"},
		{"reset role", other, "role"},
		{"SET SESSION AUTHORIZATION clerk", other, "role"},
		{"reset session_authorization", other, "role"},
		{"select * from users where id in ($1, $", unreadable, "cut off"},
		{"select 'Hush", unreadable, "cut off"},
		{"", unreadable, "lost"},
	} {
		st := newWorkload(blog(quick(1, c.text))).statements[0]
		if st.kind != c.kind || !strings.Contains(st.refusal, c.refusal) || c.refusal == "" && st.refusal != "" {
			t.Errorf("%s: kind %d, %q; want %d, %q", c.text, st.kind, st.refusal, c.kind, c.refusal)
		}
	}
}

func TestMigrationsAndOwnStatementsAreLeftOut(t *testing.T) {
	w := newWorkload(blog(quick(1, "vacuum posts"), quick(1, "create index on posts (state)"),
		quick(1, "select ringside.poll()"), quick(1, "select * from (select $1) "+ownMark)))
	if len(w.statements) > 0 {
		t.Errorf("%q counts", w.statements[0].text)
	}
}

func TestListsOfAnyLengthAreOneStatement(t *testing.T) {
	w := newWorkload(blog(quick(1, "select from users where id in ($1, $2)"),
		quick(2, "select from users where id in ($1, $2, $3)"),
		quick(4, "select from users where id in ($1 /*, ... */)")))
	if len(w.statements) != 1 || w.statements[0].calls != 7 {
		t.Errorf("got %d statements, the first with %v calls", len(w.statements), w.statements[0].calls)
	}
}

func TestWritesAreFollowedThroughKeysTriggersAndFunctions(t *testing.T) {
	for text, want := range map[string]string{
		"update posts set state = $1":   "public.posts",
		"delete from posts":             "public.posts public.comments",
		"insert into users values ($1)": "public.users",
		"select ban($1)":                "public.users public.audit",
		"call ban($1)":                  "public.users public.audit",
		"copy audit from stdin":         "public.audit",
		"select from posts for update":  "",
		"insert into gone values ($1)":  "",
	} {
		written := newWorkload(blog(quick(1, text))).statements[0].writes
		if got := strings.Join(each.Map(written, func(t *table) string { return t.name }), " "); got != want {
			t.Errorf("%s writes %q, want %q", text, got, want)
		}
	}
}

func TestHowManyResultsAReadHas(t *testing.T) {
	for from, want := range map[string]string{
		"posts limit $1": "1",
		"posts where state = $1 order by id limit $2":      "3",
		"posts where state <> $1":                          "3",
		"posts where state = $1 and $2 = author":           "500",
		"posts where id > $1":                              "20000",
		"posts, users where users.id > $1":                 "500",
		"posts where made_at <> $1":                        "20000",
		"posts p join users u on u.id = p.author limit $1": "1",

		"posts where author = $1 and made_at >= $2": "500 timestamp",
		"posts where made_at between $1 and $2":     "1 timestamp",
		"posts p where $1::timestamptz < p.made_at": "1 timestamp",

		"posts where author in ($1)":                                 "500",
		"posts where author in ($1, $2)":                             "500 several",
		"posts where author not in ($1, $2)":                         "500 several",
		"posts where author in ($1 /*, ... */)":                      "500 several",
		"posts where author = any ($1)":                              "500 several",
		"posts where author = any (array[$1 /*, ... */])":            "500 several",
		"posts where author <> all ($1)":                             "500 several",
		"posts where author = $1 or author = $2":                     "500 several",
		"posts where (author, state) in (($1, $2), ($3, $4))":        "500 several",
		"posts where author = $1 and state = $2 or author = $3":      "500 several",
		"posts where author between $1 and $2":                       "500 several",
		"posts where author >= $1 and author < $2":                   "500 several",
		"posts join (values ($1), ($2)) v (a) on a = author":         "500 several",
		"posts where author in (select unnest($1))":                  "1 several",
		"posts where state in ($1, $2) and made_at is not null":      "3",
		"posts where author in (select id from users order by 1, 2)": "1",

		"posts where author::text like $1":        "500 searches",
		"posts where author::text ~* $1 limit $2": "500 searches",
		"posts where state::text like $1":         "3",

		"posts p, comments c where p.author = $1 and c.post = $2": "20000 to 10000000",
		"posts p, comments c where p.author = $1 and c.post = $1": "20000",
		"posts where id = $1 and author = $2":                     "20000",
		"posts where id > $1 and author = $2":                     "20000 to 10000000",
		"posts p join users u on u.id = p.author where u.id = $1": "500",

		"posts where author = $1 or exists (select from posts where author = $2)": "500",
	} {
		l := newWorkload(blog(quick(1, "select from "+from))).statements[0].lookup
		got := fmt.Sprintf("%.0f", l.results)
		if l.combinations != l.results {
			got += fmt.Sprintf(" to %.0f", l.combinations)
		}
		for _, cause := range []string{"timestamp", "several", "searches"} {
			if strings.Contains(l.unbounded, cause) {
				got += " " + cause
			}
		}
		if got != want {
			t.Errorf("%s: got %s, want %s", from, got, want)
		}
	}
}

// The statistics keep the values of some statements, such as SET, and whoever reads the report may not know them.
func TestNoValueIsShown(t *testing.T) {
	w := newWorkload(blog(quick(1, "set app.key = 'Hush'"), quick(1, "notify c, 'Hush'"),
		quick(1, "select ' a 'Hush '' "), quick(1, "select /* Hush */ from users")))
	if slices.ContainsFunc(w.statements, func(st *statement) bool { return strings.Contains(st.text, "Hush") }) {
		t.Error(each.Map(w.statements, func(st *statement) string { return st.text }))
	}
}

func FuzzAnyTextIsJudged(f *testing.F) {
	f.Add("select * from posts where made_at > interval $1 and author in ($2, $3)")
	f.Add("delete from users where id = $1")
	f.Fuzz(func(t *testing.T, text string) {
		if r := Of(blog(quick(leastCalls, text)), life); r.Estimate != nil && r.Saving.Low > r.Saving.High {
			t.Errorf("the range is %s", r.Saving)
		}
	})
}
