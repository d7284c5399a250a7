package txn

import (
	"maps"
	"slices"

	"ringside/internal/sql/bind"
)

// This file finds a client's settings after a transaction on several shards. The prelude repeats what code has set in
// one session only until the transaction's end, so each session keeps just what its own code has set.

func (s *Session) setsSettings() bool { return s.effects.Has(bind.ChangesSettings) }

// preferSetter makes a session current whose code may have set something, once the transaction has ended.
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

// noteFinalSettings precedes the commit. If several sessions have set something, it notes which values have come last.
func (tx *Transaction) noteFinalSettings() error {
	setters := slices.DeleteFunc(tx.sessions(), func(s *Session) bool { return !s.setsSettings() })
	if len(setters) < 2 {
		return nil
	}
	rows, err := tx.current.Fetch(settingsStatement, tx.hiddenSettings())
	tx.settings.final = tx.c.valuesOf(rows)
	return err
}

// mergeOthers adds to the settings of the current session what code has set in the others.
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

// mergeSettings takes a value of other if the transaction had it last, or else if only other has changed it: SET LOCAL
// has hidden it then.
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
