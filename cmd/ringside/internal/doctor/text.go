package doctor

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"

	"ringside/internal/display"
	"ringside/internal/each"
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
		out.WriteString("\nThe start will install this, and change no row or column of yours; ringside uninstall removes it:\n")
	}
	for _, in := range r.Installs {
		out.wrap("  ", "    ", abridge(in.Servers, shownItems)+": "+in.What)
	}
	if r.Script != "" {
		out.WriteString("\nThis makes PostgreSQL's settings and grants, and prints those that its role may not make:\n")
		out.commands("    ", []string{r.Script}, false)
	}
	out.proposal(r.Proposal)
	if err := out.sharding(r.Tables, sharding, r.Proposal != nil); err != nil {
		return err
	}
	fmt.Fprintf(&out, "\n%s\n", r.Summary)
	_, err := out.WriteTo(w)
	return err
}

// WriteProposal prints that part of the text, if anything of it is left to do.
func (r *Report) WriteProposal(w io.Writer) error {
	var out page
	if r.Proposal != nil && len(r.Proposal.Commands) > 0 {
		out.proposal(r.Proposal)
		out.WriteByte('\n')
	}
	_, err := out.WriteTo(w)
	return err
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
		p.commands(indent+"    ", c.Commands, c.Destructive)
	}
}

// commands never wraps, so that they can be pasted. As comments of SQL, they do not run when they are.
func (p *page) commands(prefix string, commands []string, asComments bool) {
	if asComments {
		prefix += "-- "
	}
	for _, command := range commands {
		p.WriteString(prefix + display.Printable(command) + "\n")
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
	if c.Destructive {
		text += ", only if you can do without what it removes"
	}
	return text + ":"
}

// sharding prints what would keep each table from being sharded, and then one cure of each cause. None of it is due,
// so all SQL is commented out. After a proposal it leaves out the tables without an obstacle: to shard one of them
// alone, or by another column, would break the foreign keys that the proposal keeps. It also leaves out the tables that
// are sharded and have nothing but the findings above.
func (p *page) sharding(tables []Table, notes []Finding, proposed bool) error {
	tables = each.Filter(tables, func(t Table) bool {
		if len(t.Obstacles) == 0 {
			return !proposed
		}
		untold := func(o Obstacle) bool { return o.Kind != links.kind && o.Kind != uniques.kind }
		return slices.ContainsFunc(t.Obstacles, untold)
	})
	if len(tables) == 0 {
		return nil
	}
	p.WriteString("\nONLY IF YOU WANT TO SHARD A TABLE. Caching needs none of this, so the SQL is commented out.\n")
	var free []string
	list, hindered := display.NewTable("TABLE", "SHARD BY", "IN THE WAY OF SHARDING"), 0
	for _, t := range tables {
		if len(t.Obstacles) == 0 {
			free = append(free, fmt.Sprintf("%s (by %s)", t.Name, t.By))
		} else if hindered++; hindered <= shownTables {
			parts := each.Map(t.Obstacles, Obstacle.describe)
			list.Add(t.Name, t.By, strings.Join(parts, "; "))
		}
	}
	if len(free) > 0 {
		p.wrap("", "  ", "Nothing is in the way of "+abridge(free, shownItems)+".")
	}
	if hindered == 0 {
		return nil
	}
	p.WriteByte('\n')
	if err := display.WriteTables(p, list); err != nil {
		return err
	}
	if more := hindered - shownTables; more > 0 {
		fmt.Fprintf(p, "and %d more, which --json lists\n", more)
	}
	if len(notes) > 0 {
		p.WriteString("\nWhy, with one example of each fix (--json has all):\n")
	}
	for _, f := range notes {
		c := f.Cures[0] // each obstacle has one
		p.wrap("- ", "  ", f.What+". "+c.heading())
		p.commands("      ", c.Commands[:1], c.Language == SQL)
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
