package display

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

func TestAShellGivesACommandItsWords(t *testing.T) {
	words := []string{"table", "public.order items", `"User"`, "it's", "$HOME", "a`b`", "*", "[::1]:6379", "a;b", `\`, "", "#"}
	out, err := exec.Command("sh", "-c", `ringside() { printf '%s\n' "$@"; }; `+Command(words...)).Output()
	if got := strings.Split(strings.TrimSuffix(string(out), "\n"), "\n"); err != nil || !slices.Equal(got, words) {
		t.Errorf("%s gives %q, %v", Command(words...), got, err)
	}
}

func TestPlainName(t *testing.T) {
	for text, want := range map[string]string{
		`User`: `User`, `Sales.User`: `Sales.User`, `order items`: `order items`,
		`"User"`: `User`, `public."User"`: `public.User`, `"Sales".Orders`: `Sales.orders`, `"a""b"."c d"`: `a"b.c d`,
		`a"b`: `a"b`, `"open`: `"open`, `""`: `""`, `public.a"b"`: `public.a"b"`, // none of these is a name in SQL
	} {
		if got := PlainName(text); got != want {
			t.Errorf("%s is read as %s, want %s", text, got, want)
		}
	}
}
