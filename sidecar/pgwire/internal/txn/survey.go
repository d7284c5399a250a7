package txn

import (
	"cmp"
	"slices"
	"strings"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// survey is the questions about what a transaction has left in its session. They are sent together, and if possible
// behind the transaction's last statement. One that has no answer at the end is asked again.
type survey struct {
	of                       *Session
	settings, dialect, state *backend.Answer
	functions                *backend.Answer // their stamp
	only                     string          // the one setting that settings is about; empty: it is about all
	due                      bool            // the transaction has ended, and what it has set may last
}

// settingStatement returns one setting. Building pg_settings would cost a hundred times as much.
var settingStatement = wire.Own(`select $1::pg_catalog.bytea,
pg_catalog.convert_to(pg_catalog.current_setting(pg_catalog.convert_from($1, 'UTF8')), 'UTF8')`)

// standsAlone reports whether SET changes just the named setting, to a value that current_setting gives back. Otherwise
// the name stands for several, for another one, or for none that lasts.
func standsAlone(name string) bool {
	return !strings.HasPrefix(name, "transaction_") && !slices.Contains(
		[]string{plan.AnySetting, role, sessionAuthorization, "seed", "sort_mem", "vacuum_mem", "ssl_ecdh_curve"}, name)
}

// mayLeaveState reports whether a session must be inspected before it can go back to the pool.
func (tx *Transaction) mayLeaveState(s *Session) bool { return needsInspection(s, tx.effects) }

func needsInspection(s *Session, effects bind.Effects) bool {
	return effects.Has(bind.Opaque|bind.SessionState|bind.Unlocks) || s.kept && effects.Has(bind.Alters)
}

// surveyedEffects returns those for which the settings and the state of s are asked.
func (tx *Transaction) surveyedEffects(s *Session) bind.Effects {
	if tx.trustsCalls(s) {
		return tx.effects &^ bind.Opaque
	}
	return tx.effects
}

// sendSurvey follows the message that ends the transaction in s.
func (tx *Transaction) sendSurvey(s *Session) {
	tx.survey = survey{of: s}
	if tx.surveyedEffects(s).Has(maySet) {
		tx.survey.settings = s.Ask(settingsStatement, tx.hiddenSettings())
	}
	tx.sendRestOfSurvey(s)
}

// sendSurveyOf is sendSurvey for a transaction that is one SET of a name that standsAlone.
func (tx *Transaction) sendSurveyOf(s *Session, name string) {
	tx.survey = survey{of: s, only: strings.Clone(name), settings: s.Ask(settingStatement, []byte(name))}
	tx.sendRestOfSurvey(s)
}

func (tx *Transaction) sendRestOfSurvey(s *Session) {
	effects := tx.surveyedEffects(s)
	if effects.Has(maySet) && (tx.settings.pathChanged || tx.settings.modesChanged) {
		tx.survey.dialect = s.Ask(searchPathStatement)
	}
	if needsInspection(s, effects) {
		s.kept = s.kept || tx.effects.Has(bind.SessionState) // so that losing it disconnects the client
		tx.survey.state = s.Ask(inspectStatement, s.slot(), s.mark())
	}
	if tx.effects.Has(bind.Opaque) {
		tx.survey.functions = s.Ask(functionStampStatement)
	}
}

// completeSurvey asks the questions, unless the end of the transaction has brought their answers. It asks all of them
// if the shard does not confirm the functions for which some were left out.
func (tx *Transaction) completeSurvey(s *Session) {
	if !tx.survey.answers(s, cmp.Or(tx.survey.settings, tx.survey.state, tx.survey.functions)) {
		tx.runSurvey(s)
	}
	if tx.trustsCalls(s) && !tx.confirmCalls(s) {
		tx.runSurvey(s)
	}
}

// runSurvey takes one round trip, if there are questions.
func (tx *Transaction) runSurvey(s *Session) {
	if s.Lost() != nil || tx.c.task.Gone || !tx.effects.Has(maySet) && !tx.mayLeaveState(s) {
		return
	}
	defer tx.c.task.Restore(tx.c.task.Shield())
	tx.sendSurvey(s)
	tx.survey.due = true
	_ = s.Settle() // the caller asks again what has no answer, and handles the error then
}

// rows returns an answer about s, or else has s run the question.
func (v *survey) rows(s *Session, a *backend.Answer, question *wire.Statement, values ...[]byte) ([][][]byte, error) {
	if v.answers(s, a) {
		return a.Rows, nil
	}
	return s.Fetch(question, values...)
}

func (v *survey) answers(s *Session, a *backend.Answer) bool { return v.of == s && a != nil && a.Done }
