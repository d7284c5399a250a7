package forecast

import "regexp"

// defaultLevel says whether a role's transactions run above READ COMMITTED unless they name a level.
type defaultLevel uint8

const (
	relaxedDefault defaultLevel = iota
	mixedDefault                // some of its sessions do, and the statistics do not show how much those read
	strictDefault
)

// isStrict decides a mixed default by the assumptions.
func (l defaultLevel) isStrict(a assumptions) bool {
	return l == strictDefault || l == mixedDefault && a.mixedIsStrict
}

// setsDefaultLevel matches a statement that sets its session's default level. Its group is the rest, with the level.
var setsDefaultLevel = regexp.MustCompile(`(?is)^(?:\s|/\*.*?\*/)*set\s+(?:session\s+)?` +
	`(?:characteristics\b.*\bisolation|"?default_transaction_isolation)(.*)`)

var (
	namesStrictLevel  = regexp.MustCompile(`(?i)repeatable|serializable`)
	namesRelaxedLevel = regexp.MustCompile(`(?i)committed`)
)

// levelChanges counts the calls by which a role's sessions have set their default level.
type levelChanges struct {
	raised, lowered float64
	unknown         float64 // PostgreSQL 18 replaces the value of a SET by a parameter
}

func levelChangesByRole(entries []Entry) map[string]levelChanges {
	byRole := map[string]levelChanges{}
	for _, e := range entries {
		match := setsDefaultLevel.FindStringSubmatch(e.Text)
		if match == nil {
			continue
		}
		changes := byRole[e.Role]
		switch level := match[1]; {
		case namesStrictLevel.MatchString(level):
			changes.raised += e.Calls
		case namesRelaxedLevel.MatchString(level):
			changes.lowered += e.Calls
		default:
			changes.unknown += e.Calls
		}
		byRole[e.Role] = changes
	}
	return byRole
}

// defaultLevel returns the level of a role whose sessions start as strict or not, in a database that has had so many
// sessions. A change that at least half of them have made, and not undone, is taken for that of the application's
// driver.
func (c levelChanges) defaultLevel(startsStrict bool, sessions float64) defaultLevel {
	half := max(sessions/2, 1)
	switch {
	case c.raised-c.lowered >= half:
		return strictDefault
	case startsStrict && c.lowered+c.unknown == 0:
		return strictDefault
	case c.raised+c.unknown > 0:
		return mixedDefault
	case startsStrict && c.lowered < half:
		return mixedDefault
	}
	return relaxedDefault
}
