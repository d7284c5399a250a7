package finding

import "testing"

func TestAFindingAndItsText(t *testing.T) {
	for text, want := range map[string]Finding{
		"":                             {},
		"no fix":                       Newf("no %s", "fix"),
		"it says `a: b` (x: y): do: c": Newf("it says `a: b` (x: y)").Fixf("do: %s", "c"),
	} {
		if got := Parse(text); got != want {
			t.Errorf("%q is parsed as %#v, want %#v", text, got, want)
		}
		if got := want.String(); got != text {
			t.Errorf("%#v has the text %q, want %q", want, got, text)
		}
		if want.IsZero() != (text == "") {
			t.Errorf("%#v: IsZero is %t", want, want.IsZero())
		}
	}
}
