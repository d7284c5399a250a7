package config

import (
	"bytes"
	"regexp"
	"slices"
	"sort"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// slip is a common cause of a syntax error that the YAML parser does not name.
type slip struct {
	in     *regexp.Regexp // matches it in a line
	repair string         // a replacement of the match that YAML accepts
	cause  string
}

const inBrackets = "within { } and [ ], "

var slips = []slip{
	{regexp.MustCompile(`^ *\t[ \t]*`), "  ", "the line is indented with a tab: indent with spaces"},
	{regexp.MustCompile("^\\s*(```|~~~).*"), "", "the line is a Markdown fence: remove it"},
	{regexp.MustCompile(`[“„‘][^“”‘’]*[“”‘’]`), "x", `the line has typographic quotes: write "`},
	{regexp.MustCompile(`\$\{[^}]*\}`), "x", inBrackets + `a value with a variable needs quotes: write "${NAME}"`},
	{regexp.MustCompile(`\{\w+(:\w+)?\}`), "x", inBrackets + `a pattern needs quotes: write "user:{id:int}"`},
	{regexp.MustCompile(`\[[0-9A-Fa-f]*:[0-9A-Fa-f:.]*\]`), "x", `an IPv6 address needs quotes: write "[::1]:6379"`},
	{regexp.MustCompile(`\?`), "x", inBrackets + "a value with a ? needs quotes"},
	{regexp.MustCompile("(: +)[@%`]"), "${1}x", "a value that begins with @, % or ` needs quotes"},
	{regexp.MustCompile(`([:-] +)\*`), "${1}x", "a value that begins with * needs quotes"},
	{regexp.MustCompile(`((?:password|token): +)[&!|>,\[\]{}]\S+`), "${1}x",
		"a password or token that begins with punctuation needs quotes"},
}

// maxRepairs bounds how often a file is parsed again, for each kind of slip.
const maxRepairs = 50

// syntax reports an error of the YAML parser, by its cause if that is one of the slips. It quotes nothing of the file.
func (d *decoder) syntax(text []byte, err error) {
	line, reason := describeSyntax(err)
	if at, cause := encodingSlip(text); cause != "" {
		line, reason = at, cause
	} else if reason == unknownAlias {
		line = unknownAliasLine(text)
	} else if at, cause := findSlip(text, line, reason); cause != "" {
		line, reason = at, cause
	}
	d.faultAt(position{line: line}, "this is not YAML: %s", reason)
}

var yamlError = regexp.MustCompile(`^yaml: (?:line (\d+): )?(.*)$`)

// describeSyntax takes an error of the parser apart. The parser quotes nothing but the name of an unknown anchor, which
// is left out: a password that begins with * is taken for one.
func describeSyntax(err error) (line int, reason string) {
	line, reason = 1, err.Error()
	if m := yamlError.FindStringSubmatch(strings.SplitN(reason, "\n", 2)[0]); m != nil {
		if n, err := strconv.Atoi(m[1]); err == nil {
			line = n
		}
		reason = m[2]
	}
	if strings.HasPrefix(reason, "unknown anchor") {
		reason = unknownAlias
	}
	return line, reason
}

const unknownAlias = "aliases are not supported; text that begins with * must stand in quotes"

// unknownAliasLine returns the line of the first alias without an anchor, which the parser does not tell: the last line
// of the shortest beginning of the text that has this fault.
func unknownAliasLine(text []byte) int {
	lines := bytes.SplitAfter(text, []byte("\n"))
	before := sort.Search(len(lines), func(i int) bool {
		err := yaml.Unmarshal(bytes.Join(lines[:i+1], nil), &yaml.Node{})
		if err == nil {
			return false
		}
		_, reason := describeSyntax(err)
		return reason == unknownAlias
	})
	if before == len(lines) { // it is in a second document
		return 1
	}
	return before + 1
}

// encodingSlip returns the first line that is not UTF-8. The parser also reads UTF-16 that has a byte order mark.
func encodingSlip(text []byte) (line int, cause string) {
	if bytes.HasPrefix(text, []byte{0xff, 0xfe}) || bytes.HasPrefix(text, []byte{0xfe, 0xff}) {
		return 0, ""
	}
	for i, content := range bytes.Split(text, []byte("\n")) {
		if !utf8.Valid(content) || bytes.IndexByte(content, 0) >= 0 {
			return i + 1, "the line is not UTF-8: save the file in that encoding"
		}
	}
	return 0, ""
}

// findSlip returns the slip that made the parser fail at a line. That line is often the beginning of the enclosing
// block, and most matches of a slip are harmless. So a slip counts only if the parser gets further once it is repaired.
func findSlip(text []byte, failedAt int, reason string) (line int, cause string) {
	written := strings.Split(string(text), "\n")
	for _, s := range slips {
		lines, repairs := slices.Clone(written), 0
		for i := failedAt - 1; i >= 0 && i < len(lines) && repairs < maxRepairs; i++ {
			if !s.in.MatchString(lines[i]) {
				continue
			}
			lines[i] = s.in.ReplaceAllString(lines[i], s.repair)
			repairs++
			err := yaml.Unmarshal([]byte(strings.Join(lines, "\n")), &yaml.Node{})
			if err == nil {
				return i + 1, s.cause
			}
			if next, why := describeSyntax(err); next > failedAt || next == failedAt && why != reason {
				return i + 1, s.cause
			}
		}
	}
	return 0, ""
}

// invisible are the characters that look like a space, or like nothing, and come along with text from a web page.
const invisible = "\u00a0\u2007\u202f\u200b\u3000"

// invisibleInSyntax matches a line up to such a character that stands where YAML wants a space.
var invisibleInSyntax = regexp.MustCompile(`^(?:[ -]*|[^#"']*[:,{\[] *)[` + invisible + `]`)

// invisibleSpaces returns a fault for each line that has such a character in the place of a space. The parser takes it
// for a letter, so the faults that follow from it say nothing of use.
func invisibleSpaces(file string, text []byte) Errors {
	var faults Errors
	for i, line := range strings.Split(string(text), "\n") {
		if upTo := invisibleInSyntax.FindString(line); upTo != "" {
			faults = append(faults, Error{
				File: file, Line: i + 1, Col: utf8.RuneCountInString(upTo),
				Msg: "this is a no-break or zero-width space, as copied from a web page: write a plain space",
			})
		}
	}
	return faults
}
