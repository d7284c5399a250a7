package sql

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"ringside/internal/sql/syntax"
)

var (
	parameterReference = regexp.MustCompile(`\$\d+`)
	transactionBound   = regexp.MustCompile(`^(begin\b.*|commit|rollback)$`)
)

// tryForms is sameVerdicts for each statement of a text, in the state that the client has after the earlier ones.
func (c *cluster) tryForms(app *client, sql string, args ...any) {
	c.Helper()
	var server *client
	trial := formTrial{client: app}
	for _, statement := range splitStatements(withLiterals(sql, args)) {
		if parametrizable(statement) != nil {
			if server == nil {
				server = connect(c, c.direct(0, "app"))
				defer server.close()
			}
			trial.sameVerdicts(server, statement)
		}
		if !transactionBound.MatchString(statement) {
			trial.earlier += ";\n" + statement
		}
	}
}

// withLiterals writes the arguments into a statement.
func withLiterals(sql string, args []any) string {
	if len(args) == 0 {
		return sql
	}
	return parameterReference.ReplaceAllStringFunc(sql, func(reference string) string {
		n, _ := strconv.Atoi(reference[1:]) // the pattern allows only digits
		switch value := args[n-1].(type) {
		case string:
			return quoted(value)
		case []int64:
			return strings.NewReplacer("[", "'{", " ", ",", "]", "}'").Replace(fmt.Sprint(value))
		case *int:
			if value == nil {
				return "null"
			}
			return strconv.Itoa(*value)
		default:
			return fmt.Sprint(value)
		}
	})
}

// splitStatements leaves the rest of a text whole from the statement on that the scanner refuses.
func splitStatements(sql string) (statements []string) {
	var scanner syntax.Scanner
	for text := []byte(sql); len(text) > 0; {
		rest, err := scanner.Next(text, &syntax.Scanned{})
		if err != nil {
			rest = nil
		}
		statements = append(statements, strings.Trim(string(text[:len(text)-len(rest)]), "; \t\n"))
		text = rest
	}
	return statements
}

// Promise P10: a driver may prepare a statement while its transaction is on a shard that lacks the statement's table.
func TestAStatementIsPreparedWhereItsTablesAre(t *testing.T) {
	r := newRoutingTest(t, 313_000)
	r.exec("create table routing_at_home as select 1 as n")
	r.exec("/* ringside: shard=s2 */ create table routing_away as select 1 as n")
	r.exec("create temp table routing_own (n int); insert into routing_own values (1)")
	t.Cleanup(func() {
		r.exec("rollback; discard temp; drop table routing_at_home")
		r.exec("/* ringside: shard=s2 */ drop table routing_away")
	})
	r.gives("1", "/* ringside: shard=s2 */ select n from routing_away where n = 1")
	for _, table := range []string{"routing_at_home", "routing_own"} {
		r.gives("1", "select from users where id = $b1 for update; select n from "+table+" where n = 1")
	}
	r.gives("1", "select from users where id = $b1 for update; select n from routing_at_home, users where id = $b1")
}

// The cure of a refusal would not help a statement that no server accepts.
func TestAnInvalidStatementGetsTheServersErrorBeforeARefusal(t *testing.T) {
	r := newRoutingTest(t, 314_000)
	r.wantError("42703", "explain select nmae from users where visits = 1")
	r.refuses("does not confine", "explain select name from users where visits = 1")
}
