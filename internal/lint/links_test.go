package lint

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
)

// TestLinksLeadSomewhere checks that each Markdown link, and each page that code, scripts or configuration name, is an
// existing file, and that each anchor is a heading in it.
func TestLinksLeadSomewhere(t *testing.T) {
	texts, headings := readTexts(t), map[string]bool{}
	for name, text := range texts {
		if path.Ext(name) == ".md" {
			for _, found := range markdownHeading.FindAllStringSubmatch(text, -1) {
				headings[name+"#"+anchor(found[1])] = true
			}
		}
	}
	if len(headings) < 100 {
		t.Fatalf("only %d headings were found", len(headings))
	}
	for name, text := range texts {
		for _, target := range targetsOf(name, text) {
			file, heading, _ := strings.Cut(target, "#")
			if _, err := os.Stat(file); err != nil {
				t.Errorf("%s: %v", name, err)
			} else if heading != "" && !headings[target] {
				t.Errorf("%s: there is no heading for %s", name, target)
			}
		}
	}
}

var (
	markdownHeading = regexp.MustCompile(`(?m)^#+ (.*)$`)
	markdownLink    = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	// Outside Markdown, a page is named by its path from the repository's root.
	pageName = regexp.MustCompile(`\b(docs/[\w/-]+\.(md|yaml)|[A-Z][A-Z-]+\.md)(#[\w-]+)?`)
)

// targetsOf returns what a file refers to, as paths from the repository's root with an optional anchor.
func targetsOf(name, text string) (targets []string) {
	if name == "systemtest/compat/releases_test.go" { // it names pages of earlier releases
		return nil
	}
	if path.Ext(name) != ".md" {
		return pageName.FindAllString(text, -1)
	}
	for _, found := range markdownLink.FindAllStringSubmatch(text, -1) {
		switch link := found[1]; {
		case strings.HasPrefix(link, "#"):
			targets = append(targets, name+link)
		case !strings.Contains(link, "://"):
			targets = append(targets, path.Join(path.Dir(name), link))
		}
	}
	return targets
}

// readTexts returns, by path, the repository's Markdown files and the other text files that may name a page.
func readTexts(t *testing.T) map[string]string {
	texts := map[string]string{}
	err := fs.WalkDir(os.DirFS("."), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		hidden := name != "." && name != ".ci" && strings.HasPrefix(d.Name(), ".")
		if d.IsDir() && (hidden || d.Name() == "node_modules" || name == "bin" || name == "dist") {
			return fs.SkipDir
		}
		if !d.Type().IsRegular() {
			return nil
		}
		content, err := os.ReadFile(name)
		text := string(content)
		namesPage := strings.Contains(text, ".md") || strings.Contains(text, "docs/")
		if path.Ext(name) == ".md" || namesPage && !strings.Contains(text, "\x00") {
			texts[name] = text
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return texts
}

// anchor is the name by which a heading is linked to.
func anchor(heading string) string {
	kept := regexp.MustCompile(`[^\p{L}\p{N}_\- ]`).ReplaceAllString(strings.ToLower(strings.TrimSpace(heading)), "")
	return strings.ReplaceAll(kept, " ", "-")
}
