package top

import (
	"regexp"
	"strings"
	"testing"

	"ringside/sidecar/admin"
)

func TestHotTagsAreSummedOverSidecars(t *testing.T) {
	hot := admin.HotKeys{Tags: []admin.HotKey{{Key: "{acme}", Cache: "c2", Rate: 300}}}
	v := newView([]sample{{name: "a1", hot: hot}, {name: "a2", hot: hot}})
	text := strings.Join(v.lines(), "\n")
	if !regexp.MustCompile(`HOT TAG +CACHE +REQUESTS/S\n\{acme\} +c2 +600`).MatchString(text) {
		t.Errorf("top shows:\n%s", text)
	}
}
