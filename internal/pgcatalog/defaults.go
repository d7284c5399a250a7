package pgcatalog

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// This file describes the settings that a role's sessions start with on the home shard, as far as they can change what
// a statement computes. Sessions on all other servers get the same. Settings that only tune a server stay its own.

// Defaults are those settings for one role. They are immutable, and are stored as JSON.
type Defaults struct {
	Locale   string    `json:"locale"`   // of the database: LocaleSQL
	Settings []Default `json:"settings"` // ordered by name
}

// Default is one of those settings.
type Default struct {
	Name string `json:"name"` // in lower case
	// Value is in UTF-8. It is nil for a custom setting that the role does not have.
	Value *string `json:"value"`
	// Native is Value in the database's encoding, if that differs.
	Native []byte `json:"native,omitzero"`
	// Boot is what the setting stands at in a session that does not know it: one of an older server, or one that has not
	// loaded its module. It is nil if every session knows the setting, and for a custom one.
	Boot *string `json:"boot,omitzero"`

	Privileged bool `json:"privileged,omitzero"`  // an ordinary role may not set it
	ClientOnly bool `json:"client_only,omitzero"` // ringside's own sessions keep their values
}

// builtInDefaults lists the settings of PostgreSQL itself, without values.
func builtInDefaults() (all []Default) {
	add := func(like Default, names string) {
		for name := range strings.FieldsSeq(names) {
			like.Name = name
			all = append(all, like)
		}
	}
	add(Default{}, `timezone timezone_abbreviations datestyle intervalstyle extra_float_digits bytea_output xmlbinary
		xmloption lc_monetary lc_numeric lc_time default_text_search_config search_path row_security array_nulls
		standard_conforming_strings backslash_quote transform_null_equals quote_all_identifiers gin_fuzzy_search_limit`)
	add(Default{ClientOnly: true}, `role client_encoding client_min_messages escape_string_warning check_function_bodies
		default_transaction_isolation default_transaction_read_only default_transaction_deferrable
		default_table_access_method password_encryption statement_timeout lock_timeout idle_session_timeout
		idle_in_transaction_session_timeout`)
	add(Default{ClientOnly: true, Boot: new("0")}, "transaction_timeout")
	add(Default{ClientOnly: true, Boot: new("")}, "restrict_nonsystem_relation_kind createrole_self_grant")
	add(Default{Boot: new("on")}, "plpgsql.check_asserts")
	add(Default{Boot: new("none")}, "plpgsql.extra_errors")
	add(Default{Privileged: true}, "session_replication_role lo_compat_privileges")
	add(Default{Privileged: true, ClientOnly: true}, "session_authorization")
	add(Default{Privileged: true, Boot: new("error")}, "plpgsql.variable_conflict")
	return all
}

// DefaultSources is the value of DefaultSourcesSQL: which settings count on the home shard, and what tells whether a
// role's values may have changed.
type DefaultSources struct {
	Locale string
	// Modules are the settings of extensions, without values. Custom and Trees name the others.
	Modules []Default
	Custom  []string
	Trees   []string // the constant nodes that stored expressions pass to current_setting
	// Version changes with ALTER ROLE or ALTER DATABASE ... SET, with the roles, and when the server starts.
	Version string
}

// Blank returns the defaults without their values.
func (s DefaultSources) Blank() Defaults {
	settings, custom := append(builtInDefaults(), s.Modules...), slices.Clone(s.Custom)
	for _, node := range s.Trees {
		custom = append(custom, strings.ToLower(constantText(node)))
	}
	for _, name := range custom {
		if isPassable(name) {
			settings = append(settings, Default{Name: name})
		}
	}
	slices.SortStableFunc(settings, func(a, b Default) int { return cmp.Compare(a.Name, b.Name) })
	return Defaults{s.Locale, slices.CompactFunc(settings, func(a, b Default) bool { return a.Name == b.Name })}
}

// isPassable reports whether a name with a dot may be that of a setting which changes results. Those of ringside do
// not, and neither do those of the modules that only observe statements, which operators set for one server at a time.
func isPassable(name string) bool {
	prefix, rest, _ := strings.Cut(name, ".")
	return rest != "" && !strings.HasPrefix(prefix, "pg_stat_") &&
		!slices.Contains([]string{"ringside", "plpgsql", "auto_explain", "pgaudit"}, prefix)
}

// Equal reports whether two defaults, which may be nil, are the same.
func (d *Defaults) Equal(other *Defaults) bool { return reflect.DeepEqual(d, other) }

// Restoring returns, by name, the values that take a session with the defaults other to those of d. A custom setting
// that d lacks becomes empty, since no statement removes one.
func (d *Defaults) Restoring(other *Defaults) map[string]string {
	values := map[string]string{}
	for _, s := range slices.Concat(d.Settings, other.Settings) {
		if want := d.valueOf(s); !s.Privileged && want != other.valueOf(s) {
			values[s.Name] = want
		}
	}
	return values
}

// valueOf returns what a session with these defaults has for the setting that s names.
func (d *Defaults) valueOf(s Default) string {
	if i := slices.IndexFunc(d.Settings, func(own Default) bool { return own.Name == s.Name }); i >= 0 {
		return *cmp.Or(d.Settings[i].Value, new(""))
	}
	return *cmp.Or(s.Boot, new(""))
}

// Pinned reports whether every session is given the setting, whatever its own server says, so that a later change of
// that server does not reach the session. The other settings are only compared: a server may not know them.
func (s Default) Pinned() bool {
	return s.Value != nil && !s.Privileged && (s.Boot == nil || *s.Value != *s.Boot)
}

// Found is what a session on another server says of itself.
type Found struct {
	Role, Database string
	Locale         string   // empty if the role may not read it
	Custom         []string // the names with a dot that its role or database sets
	// Values are by name, and nil for a setting that the session does not know. A name is missing if it was not asked
	// for, or the role may not read it.
	Values map[string]*string
}

// Unlisted returns the settings, without values, that the session's role or database sets and that d does not list.
func (d *Defaults) Unlisted(there Found) (unlisted []Default) {
	for _, name := range there.Custom {
		if isPassable(name) && !slices.ContainsFunc(d.Settings, func(s Default) bool { return s.Name == name }) {
			unlisted = append(unlisted, Default{Name: name})
		}
	}
	return unlisted
}

// Compare returns the settings that a session must be given to compute as on the home shard. It also returns the first
// difference that no setting of the session could remove, or nil.
func (d *Defaults) Compare(there Found) (give []Default, difference *Difference) {
	if there.Locale != "" && !sameLocale(d.Locale, there.Locale) {
		difference = &Difference{
			What: fmt.Sprintf("its database has another encoding or locale (%s) than the home shard's", there.Locale),
			Fix: fmt.Sprintf("run `create database NAME template template0 %s` there, and make that the shard; move any "+
				"rows off it first", d.Locale),
		}
	}
	for _, s := range slices.Concat(d.Settings, d.Unlisted(there)) {
		value, asked := there.Values[s.Name]
		switch has := *cmp.Or(value, s.Boot, new("")); {
		case !asked, s.Value == nil && has == "", s.Value != nil && has == *s.Value && cmp.Or(value, s.Boot) != nil:
		case s.Value == nil:
			difference = cmp.Or(difference, there.surplus(s))
		case s.Privileged:
			difference = cmp.Or(difference, there.Unequal(s, "that role may not set it"))
		default:
			give = append(give, s)
		}
	}
	return give, difference
}

// sameLocale compares two values of LocaleSQL. Systems spell one locale in several ways.
func sameLocale(a, b string) bool {
	plain := strings.NewReplacer("-", "", "'posix'", "'c'")
	return plain.Replace(strings.ToLower(a)) == plain.Replace(strings.ToLower(b))
}

// Difference is a reason why the sessions of a server cannot compute as those of the home shard do. It shows no value
// of a custom setting, which may be a secret.
type Difference struct{ What, Fix string }

func (d *Difference) Error() string { return d.What + ": " + d.Fix }

func (f Found) surplus(s Default) *Difference {
	return &Difference{
		What: fmt.Sprintf("role %s has the setting %s there and not on the home shard, and no session can drop it",
			f.Role, s.Name),
		Fix: fmt.Sprintf("remove it there by `alter role %s reset %[2]s`, `alter database %[3]s reset %[2]s` or in the "+
			"configuration file, or set it on the home shard too", Identifier(f.Role), s.Name, Identifier(f.Database)),
	}
}

// Unequal returns the difference in a setting that cannot be given to the session, for the reason why.
func (f Found) Unequal(s Default, why string) *Difference {
	return &Difference{
		What: fmt.Sprintf("role %s has another value of %s there than on the home shard, and %s", f.Role, s.Name, why),
		Fix: fmt.Sprintf("as a superuser, run `alter role %s in database %s set %s = ...` there with the home shard's value",
			Identifier(f.Role), Identifier(f.Database), s.Name),
	}
}
