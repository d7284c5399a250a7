package doctor

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"

	"ringside/internal/display"
)

// What the text shows at most. The JSON has all.
const (
	shownItems  = 24 // of a finding
	shownNames  = 3  // of an obstacle
	shownTables = 40
)

const (
	width  = 110
	indent = "         " // as wide as a level and its gap
)

// WriteText prints the report for a terminal.
func (r *Report) WriteText(w io.Writer) error {
	var out page
	out.wrap("", "", fmt.Sprintf("%s: %s.", r.File, r.Cluster))
	for _, s := range r.Servers {
		out.wrap("  "+s.Name+": ", "    ", s.What)
	}
	var sharding []Finding
	for _, f := range r.Findings {
		if strings.HasPrefix(f.Kind, shardingKind) {
			sharding = append(sharding, f)
		} else {
			out.WriteByte('\n')
			out.finding(f)
		}
	}
	if len(r.Installs) > 0 {
		out.WriteString("\nThe start will install this, and change no table of yours; ringside uninstall removes it:\n")
	}
	for _, in := range r.Installs {
		out.wrap("  ", "    ", abridge(in.Servers, shownItems)+": "+in.What)
	}
	if err := out.tables(r.Tables); err != nil {
		return err
	}
	if len(sharding) > 0 {
		out.WriteString("\nThese notes matter only for a table that you shard. Caching needs none of their cures.\n")
	}
	for _, f := range sharding {
		out.WriteByte('\n')
		out.finding(abridged(f))
	}
	fmt.Fprintf(&out, "\n%s\n", r.Summary)
	_, err := out.WriteTo(w)
	return err
}

// abridged returns a note on sharding without its tables, which the list of tables shows, and with one command.
func abridged(f Finding) Finding {
	f.Items, f.Cures = nil, slices.Clone(f.Cures)
	for i := range f.Cures {
		if c := &f.Cures[i]; len(c.Commands) > 1 {
			c.Remark = strings.TrimPrefix(fmt.Sprintf("%s, one of %d that --json lists", c.Remark, len(c.Commands)),
				", ")
			c.Commands = c.Commands[:1]
		}
	}
	return f
}

// page collects the text. Names come from the servers, so it quotes what would disturb a terminal.
type page struct{ bytes.Buffer }

// wrap prints a paragraph. Its first line begins with first, and the others with rest.
func (p *page) wrap(first, rest, text string) {
	line, empty := first, true
	for word := range strings.SplitSeq(text, " ") {
		if word == "" {
			continue
		}
		word = display.Printable(word)
		switch {
		case empty:
			line += word
		case len(line)+1+len(word) > width:
			p.WriteString(line + "\n")
			line = rest + word
		default:
			line += " " + word
		}
		empty = false
	}
	p.WriteString(line + "\n")
}

func (p *page) finding(f Finding) {
	text := f.What
	if len(f.Servers) > 0 {
		text = abridge(f.Servers, shownItems) + ": " + text
	}
	if len(f.Items) > 0 {
		text += ": " + abridge(f.Items, shownItems)
	}
	level := string(f.Level)
	if f.Level == Fault {
		level = "FAULT"
	}
	p.wrap(level+indent[len(level):], indent, text)
	for _, c := range f.Cures {
		p.wrap(indent, indent, c.heading())
		for _, command := range c.Commands { // never wrapped, so that it can be pasted
			p.WriteString(indent + "    " + display.Printable(command) + "\n")
		}
	}
}

func (c Cure) heading() string {
	text, on := "Run", " on "
	if c.Language == File {
		text, on = "Write in the file", " under "
	}
	if len(c.On) > 0 {
		text += on + abridge(c.On, shownItems)
	}
	if c.As != "" {
		text += " as " + c.As
	}
	if c.Later {
		text += " once a sidecar is up"
	}
	if c.Remark != "" {
		text += " (" + c.Remark + ")"
	}
	return text + ":"
}

func (p *page) tables(tables []Table) error {
	if len(tables) == 0 {
		return nil
	}
	list := display.NewTable("TABLE", "SHARD BY", "IN THE WAY OF SHARDING")
	for _, t := range tables[:min(len(tables), shownTables)] {
		var parts []string
		for _, o := range t.Obstacles {
			parts = append(parts, o.describe())
		}
		if len(parts) == 0 {
			parts = []string{"nothing"}
		}
		list.Add(t.Name, t.By, strings.Join(parts, "; "))
	}
	p.WriteByte('\n')
	if err := display.WriteTables(p, list); err != nil {
		return err
	}
	if more := len(tables) - shownTables; more > 0 {
		fmt.Fprintf(p, "and %d more, which --json lists\n", more)
	}
	return nil
}

// abridge lists the first of some texts, and counts the others.
func abridge(texts []string, most int) string {
	separator := ", "
	if slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(text, ",") }) {
		separator = "; "
	}
	if len(texts) <= most+1 {
		return strings.Join(texts, separator)
	}
	return fmt.Sprintf("%s and %d more", strings.Join(texts[:most], separator), len(texts)-most)
}
