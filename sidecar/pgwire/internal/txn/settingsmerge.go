package txn

import (
	"maps"
	"slices"

	"ringside/internal/sql/bind"
)

// This file finds a client's settings after a transaction on several shards. What server-side code sets in one session
// is replayed in the others, but there it lasts only until the transaction ends. So afterwards each session has just
// what its own code has set, and the sidecar must merge the settings of all.

// setsSettings reports whether a statement of the present transaction may have changed a setting for the whole session
// in s.
func (s *Session) setsSettings() bool { return s.effects.Has(bind.ChangesSettings) }

// preferSetter makes one of the transaction's sessions in which a statement may have changed settings tx.current, the
// session from which the client's settings are then read. Call it after the transaction has ended.
func (tx *Transaction) preferSetter() {
	if len(tx.others) == 0 {
		return
	}
	for _, effects := range []bind.Effects{bind.ChangesSettings, bind.Opaque} {
		if tx.current.effects.Has(effects) {
			return
		}
		if i := slices.IndexFunc(tx.others, func(s *Session) bool { return s.effects.Has(effects) }); i >= 0 {
			tx.current, tx.others[i] = tx.others[i], tx.current
			return
		}
	}
}

// noteFinalSettings reads and saves the values of the transaction's settings, if its statements may have changed
// settings in several sessions. After the commit those sessions may disagree on a setting, and the saved value tells
// which one was set last. Call it before the commit.
func (tx *Transaction) noteFinalSettings() error {
	setters := slices.DeleteFunc(tx.sessions(), func(s *Session) bool { return !s.setsSettings() })
	if len(setters) < 2 {
		return nil
	}
	rows, err := tx.current.Fetch(settingsStatement, tx.hiddenSettings())
	tx.settings.final = tx.c.valuesOf(rows)
	return err
}

// mergeOthers returns values, the settings of the current session, merged with what code has set in the transaction's
// other sessions. It does not change its argument.
func (tx *Transaction) mergeOthers(values map[string]string) (map[string]string, error) {
	if tx.settings.final == nil {
		return values, nil
	}
	values = maps.Clone(values)
	for _, s := range tx.others {
		if !s.setsSettings() {
			continue
		}
		rows, err := s.Fetch(settingsStatement, tx.hiddenSettings())
		if err != nil {
			return nil, err
		}
		mergeSettings(values, tx.c.valuesOf(rows), tx.c.settings.values, tx.settings.final)
	}
	return values, nil
}

// mergeSettings merges the settings of another session into values. before has the client's settings before the
// transaction, and final those just before the commit.
//
// A value of other wins if it is the final one. It also wins if values has neither the final value nor a change, since
// SET LOCAL has then hidden the change in other.
func mergeSettings(values, other, before, final map[string]string) {
	for _, name := range slices.AppendSeq(slices.Collect(maps.Keys(values)), maps.Keys(other)) {
		value, has := other[name]
		untouched := values[name] != final[name] && values[name] == before[name]
		takes := value == final[name] || untouched
		if takes && has {
			values[name] = value
		} else if takes && !isCustom(name) {
			delete(values, name)
		}
	}
}
