package sqlerr

import (
	"errors"
	"fmt"
	"strings"
)

// IsUndefined reports whether a SQLSTATE says that a table, object, function or schema does not exist.
func IsUndefined(state string) bool {
	return state == "42P01" || state == UndefinedObject || state == "42883" || state == "3F000"
}

// FailedOn adds to an error the shard that it came from, and the shards that have the change nonetheless.
func FailedOn(name string, done []string, err error) error {
	if errors.Is(err, ErrGone) || IsConflict(err) && len(done) == 0 {
		return err
	}
	report := *ForClient(err)
	if !strings.Contains(report.Message, "shard "+name) {
		report.Message = fmt.Sprintf("shard %s: %s", name, report.Message)
	}
	outcome := "No shard has been changed."
	if len(done) > 0 {
		outcome = fmt.Sprintf("The change is committed on %s only.", strings.Join(done, ", "))
		report.Hint = "Repeat it on each other shard, with a comment such as /* ringside: shard=" + name + " */."
		if report.Code == Serialization {
			report.Code = SystemError // repeating the transaction is no cure
		}
	}
	if len(done) == 0 && report.Hint == "" && IsUndefined(report.Code) {
		report.Code = NotSupported // the home shard has found it
		report.Hint = "Create what is missing there, with the comment /* ringside: shard=" + name + " */."
	}
	if report.Code == OutcomeUnknown {
		outcome = fmt.Sprintf("The change may be committed on %s.", name)
		if len(done) > 0 {
			outcome += fmt.Sprintf(" It is committed on %s.", strings.Join(done, ", "))
		}
	}
	report.Detail = strings.TrimSpace(outcome + " " + report.Detail)
	return &report
}
