package login

import (
	"fmt"
	"strings"
	"testing"
)

// bodyOf returns the body of a StartupMessage in which | stands for NUL.
func bodyOf(text string) []byte { return []byte(strings.ReplaceAll(text, "|", "\x00")) }

func TestParseStartup(t *testing.T) {
	for body, want := range map[string]string{
		"user|app||":                                    "app app map[]",
		"user|App|database|Shop/s2||":                   "App Shop/s2 map[]",
		"user|a|database||DateStyle|ISO|x.y|||":         "a a map[datestyle:ISO x.y:]",
		"user|a|replication|False||":                    "a a map[]",
		"user|a|options| -c a=b\t-cC=d=e --f-g=h-i ||":  "a a map[a:b c:d=e f_g:h-i]",
		`user|a|options|-c search_path=x,\ y\\z||`:      `a a map[search_path:x, y\z]`,
		"user|a|TimeZone|UTC|options|-c timezone=CET||": "a a map[timezone:UTC]",

		"":                                     "08P01",
		"user|a|":                              "08P01",
		"user|a":                               "08P01",
		"user||":                               "08P01",
		"user|a||x":                            "08P01",
		"|":                                    "28000",
		"user|||":                              "28000",
		"user|a|replication|true||":            "0A000",
		"user|a|replication|database||":        "0A000",
		"user|a|Ringside.Mover|on||":           "42501",
		"user|a|options|--RINGSIDE.mover=1||":  "42501",
		`user|a|options|-c ring\side.mover=||`: "42501",
		`user|a|"ringside".mover|on||`:         "42601",
		"user|a|options|-c||":                  "42601",
		"user|a|options|-c a||":                "42601",
		"user|a|options|--=b||":                "42601",
		"user|a|options|a=b||":                 "42601",
		"user|a|options|-d 5||":                "42601",
	} {
		var r Request
		answer, refusal := r.parseStartup(protocol30, bodyOf(body))
		got := fmt.Sprint(r.User, " ", r.Database, " ", r.Settings)
		if refusal != nil {
			got = refusal.Code
		}
		if got != want || answer != nil {
			t.Errorf("%s: got %s and the answer %q, want %s", body, got, answer, want)
		}
	}
}

func TestProtocolVersions(t *testing.T) {
	for _, test := range []struct {
		major, minor uint32
		body, want   string
	}{
		{3, 2, "user|a||", "v|||\x0c|\x03||||||"},
		{3, 9999, "user|a|_pq_.b|c||", "v|||\x13|\x03|||||\x01_pq_.b|"},
		{3, 0, "_pq_.b|c|user|a||", "v|||\x13|\x03|||||\x01_pq_.b|"},
		{2, 0, "user|a||", "0A000"},
		{4, 0, "user|a||", "0A000"},
	} {
		var r Request
		got, refusal := r.parseStartup(test.major<<16|test.minor, bodyOf(test.body))
		if refusal != nil {
			got = []byte(refusal.Code)
		}
		if string(got) != string(bodyOf(test.want)) || len(r.Settings) > 0 {
			t.Errorf("%+v: got %q and the settings %v", test, got, r.Settings)
		}
	}
}

func FuzzParseStartup(f *testing.F) {
	f.Add(bodyOf(`user|a|options|-c a=b\ c --ringside_x=1|ringside|x|_pq_.a|b||`))
	f.Fuzz(func(t *testing.T, body []byte) {
		var r Request
		if _, refusal := r.parseStartup(protocol30, body); refusal != nil {
			return
		}
		if r.User == "" || r.Database == "" {
			t.Errorf("got %+v", r)
		}
		for name, value := range r.Settings {
			if strings.HasPrefix(strings.ToLower(name), "ringside.") || strings.ContainsRune(name+value, 0) {
				t.Errorf("the setting %q = %q got through", name, value)
			}
		}
	})
}
