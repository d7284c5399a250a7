package syntax

import "testing"

func TestAFormKeepsTheStructureAndNoValue(t *testing.T) {
	const ten = "(11, 12, 13, 14, 15, 16, 17, 18, 19, 20)"
	for text, want := range map[string]string{
		"select a /* secret */ from t\n where b = 'secret' and c = $7 and d = -4.5 and e = false and f is false": "select " +
			"a from t where b = '1' and c = $1 and d = -1 and e = true and f is false",
		"select E'sec\\'ret', $x$secret$x$, x'2a', interval '7 days' -- secret": "select '1', '1', '1', interval '1'",
		"select 5 where a in (7, 9) and b in ($4,$5,$6) and c = 9":              "select 1 where a in (1, 2) and b in ($1,$2,$3) and c = 1",
		"select a in " + ten + ", 7":                                            "select a in (1, 2, 3, 4, 5, 6, 7, 8), 1",
		"select (a, b) in ((5, 6), (7, 8)), array['x', 'y']":                    "select (a, b) in ((1, 1), (2, 2)), array['1', '2']",
		"select (a, b) in (select 5, 6 from t where c = 7)":                     "select (a, b) in (select 1, 1 from t where c = 1)",
		"select a = any($3), b = ANY ('{5,6}'::int[]), c = any(array[5, 6])":    "select a = any($9), b = ANY ($9::int[]), c = any(array[1, 2])",
		"insert into t values (5, 'x'), (6, 'y') on conflict (a) do update set b = 7, c = 8": "insert into t values " +
			"(1, '1'), (2, '2') on conflict (a) do update set b = 1, c = 1",
		"insert into t values (0),(0),(0),(0),(0),(0),(0),(0),(0),(0),(0) returning 5, 6": "insert into t values " +
			"(1),(2),(3),(4),(5),(6),(7),(8) returning 1, 1",
		"select 7, b, c from t group by 2, 3 order by 3 desc, 77 + b, 78 in (b), 2 limit 79": "select 1, b, c from t " +
			"group by 2, 3 order by 3 desc, 1 + b, 1 in (b), 2 limit 1",
		"select a, b from t order by 2 limit 5":               "select a, b from t order by 2 limit 1",
		"select a, b, c from t group by 1 union select 5,6,7": "select a, b, c from t group by 1 union select 1,1,1",
		"/* ringside: key=secret */ select \"a\"\"b\" from t": "/* ringside: key=1 */ select \"a\"\"b\" from t",
	} {
		var scanned Scanned
		if _, err := new(Scanner).Next([]byte(text), &scanned); err != nil {
			t.Fatal(err)
		}
		got := string(scanned.AppendForm(nil))
		if _, err := Parse(got); got != want || err != nil {
			t.Errorf("%s\n got %s (%v)\nwant %s", text, got, err, want)
		}
	}
}
