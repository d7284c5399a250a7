package replicas

import (
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/sidecar/pgwire/internal/backend"
)

type fakePremises struct {
	Premises
	redefined bool
}

func (p fakePremises) SameDefinitions() bool { return !p.redefined }

// stateAnswer returns an answer to stateStatement.
func stateAnswer(hasReplayed, configuredAt byte) *backend.Answer {
	return &backend.Answer{Rows: [][][]byte{{{hasReplayed}, {configuredAt}, make([]byte, 8)}}}
}

func TestWhichAnswersAreNotThePrimarys(t *testing.T) {
	difference := func(name string) func() (string, error) {
		return func() (string, error) { return name, nil }
	}
	for name, c := range map[string]struct {
		change func(*execution)
		want   error
	}{
		"none":           {func(*execution) {}, nil},
		"restarted":      {func(x *execution) { x.before = stateAnswer(0, 1) }, errOtherServer},
		"promoted":       {func(x *execution) { x.after = stateAnswer(0, 1) }, errOtherServer},
		"reloaded":       {func(x *execution) { x.after = stateAnswer(1, 2) }, errReconfigured},
		"redefined":      {func(x *execution) { x.query.Premises = fakePremises{redefined: true} }, errOtherDefinitions},
		"equal settings": {func(x *execution) { x.otherSetting = difference("") }, nil},
		"other settings": {func(x *execution) { x.otherSetting = difference("TimeZone") }, errOtherSettings},
	} {
		x := &execution{
			query: &Query{Premises: fakePremises{}}, session: &session{},
			before: stateAnswer(1, 1), after: stateAnswer(1, 1),
		}
		c.change(x)
		if got := x.brokenPremise(); !errors.Is(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestARefusalQuotesNoValue(t *testing.T) {
	err := withoutValues(&pgconn.PgError{Code: "22P02", Message: `invalid input syntax for type integer: "secret"`})
	if text := err.Error(); strings.Contains(text, "secret") || !strings.Contains(text, "22P02") {
		t.Errorf("got %q", text)
	}
}
