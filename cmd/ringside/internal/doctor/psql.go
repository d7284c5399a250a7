package doctor

import (
	"fmt"
	"strings"

	"ringside/internal/pgcatalog"
)

// psqlText builds a script for psql. An error ends that script, except in a statement that it only tries. What the
// server refuses of those is collected in the variable refused, for someone with more rights.
type psqlText struct {
	text  strings.Builder
	depth int // of \if
	// remark follows each statement in the variable refused; empty: none.
	remark string
}

// line adds one statement or command. Only its first line is indented, since a name may hold a line break.
func (p *psqlText) line(format string, args ...any) {
	p.text.WriteString(strings.Repeat("    ", p.depth))
	fmt.Fprintf(&p.text, format+"\n", args...)
}

// section begins a part of the script with a comment.
func (p *psqlText) section(comment string) {
	p.text.WriteByte('\n')
	p.line("-- %s", comment)
}

// branch has psql run then if one of its variables is true, and otherwise the other, which may be nil.
func (p *psqlText) branch(variable string, then, otherwise func()) {
	p.line(`\if :%s`, variable)
	p.indented(then)
	if otherwise != nil {
		p.line(`\else`)
		p.indented(otherwise)
	}
	p.line(`\endif`)
}

func (p *psqlText) indented(body func()) {
	p.depth++
	body()
	p.depth--
}

// either is branch for a condition in SQL.
func (p *psqlText) either(condition string, then, otherwise func()) {
	p.line(`select %s as due \gset`, condition)
	p.branch("due", then, otherwise)
}

// when adds the lines of body, which psql skips unless a condition in SQL holds.
func (p *psqlText) when(condition string, body func()) { p.either(condition, body, nil) }

// try adds a statement that may fail. The variable ERROR says whether it has.
func (p *psqlText) try(statement string) {
	p.line(`\set ON_ERROR_STOP off`)
	p.line("%s", statement)
	p.line(`\set ON_ERROR_STOP on`)
}

// leave adds a statement to the variable refused.
func (p *psqlText) leave(statement string) {
	if p.remark != "" {
		statement += " -- " + p.remark
	}
	p.line(`\set refused :refused %s`, psqlArgument("\n    "+statement))
}

// attempt tries a statement, and leaves it if it fails. The script does not look rights up, because managed services
// give them in ways that the catalogs do not show.
func (p *psqlText) attempt(statement string) {
	p.try(statement)
	p.branch("ERROR", func() { p.leave(statement) }, nil)
}

// ensure attempts a statement unless a condition in SQL says that its work is done.
func (p *psqlText) ensure(done, statement string) {
	p.when("not "+done, func() { p.attempt(statement) })
}

// psqlArgument quotes a text for a command of psql.
func psqlArgument(text string) string {
	return "'" + strings.NewReplacer(`'`, `''`, `\`, `\\`, "\n", `\n`, "\r", `\r`).Replace(text) + "'"
}

func literal(text string) string { return pgcatalog.Literal(text) }
