package top

import "testing"

func TestAShortenedQueryKeepsItsTables(t *testing.T) {
	for statement, want := range map[string]string{
		"select a from t": "select a from t",
		"select a, b, c, d, e, f, g, h, i, j from t where é = ?": "select a, b, c, d, e… from t where é = ?",
		"select a, b, c from t join u using (a) where b = ?":     "select a… from t join u using (a) where…",
		"update t set a = ?, b = ?, c = ?, d = ?, e = ?":         "update t set a = ?, b = ?, c = ?, d = ?…",
	} {
		if got := shorten(statement, 40); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
