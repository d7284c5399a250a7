package admin

import "testing"

func TestActivityIsInAUsersWords(t *testing.T) {
	for want, steps := range map[string][]string{
		"preparing":              {"", "claim destination", "claim source", "expect", "enlist", "capture"},
		"copying rows":           {"copy", "copied"},
		"copying recent changes": {"catch up"},
		"checking the copy":      {"compare"},
		"switching over":         {"hold", "freeze", "settle", "close", "commit", "give", "publish"},
		"switched over":          {"release"},
		"deleting the old rows":  {"clean", "forget"},
		"postponing the switch":  {"thaw"},
		"undoing the copy":       {"cancel", "restore", "wipe"},
		"stuck":                  {"stuck"},
		"of a later build":       {"of a later build"},
	} {
		for _, step := range steps {
			if got := (MovePart{State: "running", Step: step}).Activity(); got != want {
				t.Errorf("step %q: %q, want %q", step, got, want)
			}
		}
	}
}
