package main

import (
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"ringside/internal/display"
)

// fileAdder completes the commands that a sidecar's messages name. The sidecar does not know how the user has reached
// it, and without the user's -c FILE such a command would lack the address and the token. The zero value adds nothing.
type fileAdder struct {
	commands *regexp.Regexp // matches those that take the flag
	flag     string
}

// fileAdder returns the one for this command line. It leaves alone JSON, and output that shows the user's own text.
func (c command) fileAdder() fileAdder {
	selected := c.kong.Selected()
	if !asksASidecar(selected) || c.wantsJSON() || slices.Contains([]string{"top", "statements", "lookup"}, selected.Name) {
		return fileAdder{}
	}
	file := flagValue[string](c, "config")
	if file == "" {
		return fileAdder{}
	}
	var paths []string
	for _, node := range c.kong.Model.Leaves(false) {
		if slices.ContainsFunc(node.Flags, func(f *kong.Flag) bool { return f.Name == "config" }) {
			paths = append(paths, pathOf(node))
		}
	}
	return fileAdder{
		commands: regexp.MustCompile(`\b(ringside (?:` + strings.Join(paths, "|") + `))\b(?: -c FILE\b)?`),
		flag:     " -c " + display.ShellWord(file),
	}
}

func (a fileAdder) complete(text string) string {
	if a.commands == nil {
		return text
	}
	return a.commands.ReplaceAllString(text, "${1}"+strings.ReplaceAll(a.flag, "$", "$$"))
}

// to returns a writer that completes the commands in each write.
func (a fileAdder) to(w io.Writer) io.Writer {
	if a.commands == nil {
		return w
	}
	return completing{w, a}
}

type completing struct {
	out   io.Writer
	adder fileAdder
}

func (c completing) Write(p []byte) (int, error) {
	if _, err := io.WriteString(c.out, c.adder.complete(string(p))); err != nil {
		return 0, err
	}
	return len(p), nil
}
