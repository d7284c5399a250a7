package examples

import (
	"fmt"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// step is a command of the README, and the lines that are shown as its output.
type step struct {
	line   string
	output []string
}

// steps reads all code blocks. In a block `sh` each line is a command. In a block `console` a command follows "$ ", and
// the other lines are output, in which "..." stands for any text. A comment is no part of a command.
func steps(markdown string) (all []step, err error) {
	comment := regexp.MustCompile(`\s+# .*`)
	block := ""
	for line := range strings.Lines(markdown) {
		line = strings.TrimSpace(line)
		language, isFence := strings.CutPrefix(line, "```")
		command, hasPrompt := strings.CutPrefix(line, "$ ")
		switch {
		case isFence && block != "":
			block = ""
		case isFence && (language == "sh" || language == "console"):
			block = language
		case isFence:
			return nil, fmt.Errorf("the test cannot run a block that begins with %s: make it sh or console", line)
		case block == "" || line == "":
		case block == "sh" || hasPrompt:
			all = append(all, step{line: comment.ReplaceAllString(command, "")})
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
	got, err := steps("text\n```sh\nmake x   # why\n```\n$ text\n```console\n$ a 'b#c'\nd...e\n\n$ f\n```\n")
	want := []step{{line: "make x"}, {"a 'b#c'", []string{"d", "e"}}, {line: "f"}}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%q, %v", got, err)
	}
	for _, unknown := range []string{"```\nls\n```\n", "```sql\nselect 1\n```\n", "```console\nringside x\n```\n"} {
		if _, err := steps(unknown); err == nil {
			t.Errorf("%q was accepted", unknown)
		}
	}
}

// TestTheReadmeAndTheDemoRunAsPrinted runs every command of the README in its order, and then every command that the
// demo prints. It runs the program that `make install` has installed, in an empty folder. Addresses are replaced, and
// the load test is shortened. Afterwards the user's own database and Redis are as they were.
func TestTheReadmeAndTheDemoRunAsPrinted(t *testing.T) {
	readme := read(t, "../README.md")
	all, err := steps(readme)
	if err != nil {
		t.Fatal(err)
	}
	u := newUser(t)
	dump, keys := u.own.dump(t), u.own.keys(t)
	for _, s := range all {
		said(t, u.follow(t, u.localize(s.line)), s.output...)
	}
	if !u.cachedARow {
		t.Error("the README has not cached a row of the user's database")
	}
	if got := u.own.dump(t); got != dump {
		t.Errorf("pg_dump was\n%s\nand is\n%s", dump, got)
	}
	if got := u.own.keys(t); !slices.Equal(got, keys) {
		t.Errorf("the keys were %q and are %q", keys, got)
	}
	if u.demo.Process == nil {
		t.Fatal("the README does not start the demo")
	}
	for _, link := range regexp.MustCompile(`<(http://127[^>]*)>`).FindAllStringSubmatch(readme, -1) {
		res, err := http.Get(u.localize(link[1]))
		if err != nil {
			t.Fatal(err)
		}
		if res.Body.Close(); res.StatusCode != http.StatusOK {
			t.Errorf("%s: %s", link[1], res.Status)
		}
	}
	runHints(t, u.term, u.demo)
	bringBack(t, u.term, u.demo)
}
