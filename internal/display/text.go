package display

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Printable quotes text that would disturb a terminal or a table, since it may come from any key or any machine.
// Empty text becomes "-".
func Printable(text string) string {
	if text == "" {
		return "-"
	}
	if !utf8.ValidString(text) || strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return strconv.Quote(text)
	}
	return text
}

var lineJoiner = strings.NewReplacer("\r", "", "\n\t", " ", "\n", " ")

// OneLine joins the lines of an error message. The PostgreSQL driver reports each attempt to connect on its own line.
func OneLine(message string) string { return lineJoiner.Replace(message) }

// Count formats a number with a regular noun: "1 part", "2 parts".
func Count[N int | int64](n N, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprintf("%d %s", n, noun)
}

// Percent formats a fraction of 1.
func Percent(share float64) string { return fmt.Sprintf("%.2f%%", 100*share) }

var plainWord = regexp.MustCompile(`^[\w@%+=:,./-]+$`)

// ShellWord quotes a text for a POSIX shell, if it needs that.
func ShellWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
