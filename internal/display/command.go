package display

import (
	"regexp"
	"strings"
)

// Command returns a command of ringside that a POSIX shell takes as it is printed. Every message that puts the name of
// a table, column, index or file into a command builds it here.
func Command(words ...string) string { return "ringside " + ShellLine(words...) }

// ShellLine joins the words of a command, each quoted for a POSIX shell if it needs that.
func ShellLine(words ...string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		quoted[i] = ShellWord(word)
	}
	return strings.Join(quoted, " ")
}

const identifier = `(?:"(?:[^"]|"")+"|[^".]+)`

var (
	sqlName     = regexp.MustCompile(`^` + identifier + `(?:\.` + identifier + `)?$`)
	sqlNamePart = regexp.MustCompile(identifier)
)

// PlainName returns a name as the server stores it, such as Sales.User. A text with double quotes is read as SQL reads
// it, and any other stands for itself.
func PlainName(text string) string {
	if !strings.Contains(text, `"`) || !sqlName.MatchString(text) {
		return text
	}
	return sqlNamePart.ReplaceAllStringFunc(text, func(part string) string {
		if part[0] == '"' {
			return strings.ReplaceAll(part[1:len(part)-1], `""`, `"`)
		}
		return strings.Map(lowerASCII, part)
	})
}

// IsOneNameWithDot reports whether a text is a name in double quotes that has a dot, and no schema before it. Its
// PlainName would read as a schema and another name.
func IsOneNameWithDot(text string) bool {
	return strings.Contains(text, ".") && sqlNamePart.FindString(text) == text
}

// lowerASCII folds a letter as PostgreSQL does in a name without quotes.
func lowerASCII(r rune) rune {
	if 'A' <= r && r <= 'Z' {
		return r + 'a' - 'A'
	}
	return r
}
