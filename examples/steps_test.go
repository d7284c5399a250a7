package examples

import (
	"fmt"
	"reflect"
	"regexp"
	"strings"
	"testing"
)

// step is a command of a page, and the lines that are shown as its output.
type step struct {
	line   string
	output []string
}

// steps reads all code blocks. In a block `sh` each line is a command. In a block `console` a command follows "$ ", and
// the other lines are output, in which "..." stands for any text. A comment is no part of a command, but a
// here-document is. A block `text` is a picture.
func steps(markdown string) (all []step, err error) {
	comment := regexp.MustCompile(`\s+# .*`)
	block, inDocument := "", false
	for line := range strings.Lines(markdown) {
		if inDocument {
			all[len(all)-1].line += "\n" + strings.TrimSuffix(line, "\n")
			inDocument = line != "EOF\n"
			continue
		}
		line = strings.TrimSpace(line)
		language, isFence := strings.CutPrefix(line, "```")
		command, hasPrompt := strings.CutPrefix(line, "$ ")
		switch {
		case isFence && block != "":
			block = ""
		case isFence && (language == "sh" || language == "console" || language == "text"):
			block = language
		case isFence:
			return nil, fmt.Errorf("the test cannot run a block that begins with %s: make it sh or console", line)
		case block == "" || block == "text" || line == "":
		case block == "sh" || hasPrompt:
			all = append(all, step{line: comment.ReplaceAllString(command, "")})
			inDocument = strings.HasSuffix(command, "<<'EOF'")
		case len(all) == 0:
			return nil, fmt.Errorf("%q is output of no command", line)
		default:
			last := &all[len(all)-1]
			last.output = append(last.output, strings.Split(line, "...")...)
		}
	}
	return all, nil
}

func TestStepsAreRead(t *testing.T) {
	got, err := steps("text\n```sh\nmake x   # why\n```\n$ text\n```console\n$ a 'b#c'\nd...e\n\n$ f\n```\n" +
		"```text\npicture\n```\n```sh\ng <<'EOF'\n  h # i\nEOF\nj\n```\n")
	want := []step{
		{line: "make x"}, {"a 'b#c'", []string{"d", "e"}}, {line: "f"}, {line: "g <<'EOF'\n  h # i\nEOF"}, {line: "j"},
	}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%q, %v", got, err)
	}
	for _, unknown := range []string{"```\nls\n```\n", "```sql\nselect 1\n```\n", "```console\nringside x\n```\n"} {
		if _, err := steps(unknown); err == nil {
			t.Errorf("%q was accepted", unknown)
		}
	}
}
