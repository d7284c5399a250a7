package pgcatalog

import (
	"maps"
	"strings"
	"testing"
)

// Guards P10: each difference from the home shard's defaults is either given to the session or refused.
func TestASessionIsGivenWhatDiffersOrIsRefused(t *testing.T) {
	const given, refused, same = "given", "refused", ""
	var unset *string
	for _, c := range []struct {
		name  string
		home  Default
		there *string
		want  string
	}{
		{"equal", Default{Value: new("UTC")}, new("UTC"), same},
		{"another value", Default{Value: new("UTC")}, new("CET"), given},
		{"only at home", Default{Value: new("eu")}, unset, given},
		{"empty at home", Default{Value: new("")}, unset, given},
		{"nowhere", Default{}, unset, same},
		{"left empty by an earlier use", Default{}, new(""), same},
		{"only there", Default{}, new("us"), refused},
		{"a module that is not loaded there", Default{Value: new("0.3"), Boot: new("0.3")}, unset, same},
		{"a module that is set there", Default{Value: new("0.3"), Boot: new("0.3")}, new("0.9"), given},
		{"a module that is set at home", Default{Value: new("0.9"), Boot: new("0.3")}, unset, given},
		{"privileged and equal", Default{Value: new("origin"), Privileged: true}, new("origin"), same},
		{"privileged", Default{Value: new("origin"), Privileged: true}, new("replica"), refused},
	} {
		c.home.Name = "a.b"
		home := &Defaults{Settings: []Default{c.home}}
		give, difference := home.Compare(Found{Values: map[string]*string{"a.b": c.there}})
		got := strings.Repeat(given, len(give))
		if difference != nil {
			got += refused
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestWhichDatabasesAndUnlistedSettingsAreRefused(t *testing.T) {
	home := &Defaults{Locale: "encoding 'UTF8' lc_collate 'en_US.UTF-8' lc_ctype 'C'"}
	for _, c := range []struct {
		locale, custom string
		refused        bool
	}{
		{"encoding 'UTF8' lc_collate 'en_US.utf8' lc_ctype 'POSIX'", "", false},
		{"encoding 'UTF8' lc_collate 'de_DE.UTF-8' lc_ctype 'C'", "", true},
		{"encoding 'LATIN1' lc_collate 'en_US.UTF-8' lc_ctype 'C'", "", true},
		{home.Locale + " locale_provider icu icu_locale 'en'", "", true},
		{home.Locale, "app.region", true},
		{home.Locale, "auto_explain.log_min_duration", false},
		{home.Locale, "ringside.mover", false},
	} {
		there := Found{Locale: c.locale, Custom: []string{c.custom}, Values: map[string]*string{c.custom: new("1")}}
		if _, difference := home.Compare(there); (difference != nil) != c.refused {
			t.Errorf("%+v: %v", c, difference)
		}
	}
}

func TestRestoringTakesASessionBackToEarlierDefaults(t *testing.T) {
	before := &Defaults{Settings: []Default{
		{Name: "app.gone", Value: new("1")}, {Name: "datestyle", Value: new("ISO")}, {Name: "timezone", Value: new("UTC")},
		{Name: "lo_compat_privileges", Value: new("off"), Privileged: true},
	}}
	after := &Defaults{Settings: []Default{
		{Name: "app.new", Value: new("2")}, {Name: "datestyle", Value: new("ISO")}, {Name: "timezone", Value: new("CET")},
		{Name: "lo_compat_privileges", Value: new("on"), Privileged: true},
		{Name: "module.set", Value: new("9"), Boot: new("3")}, {Name: "module.unset", Value: new("3"), Boot: new("3")},
	}}
	want := map[string]string{"app.gone": "1", "app.new": "", "timezone": "UTC", "module.set": "3"}
	if got := before.Restoring(after); !maps.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
