package display

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
)

// Table is rows of aligned columns under a heading.
type Table struct {
	heading []string
	rows    [][]string
}

// NewTable returns a table without rows. The heading is printed as given.
func NewTable(heading ...string) *Table { return &Table{heading: heading} }

// Add appends a row. Each cell is formatted by fmt.Sprint and made Printable.
func (t *Table) Add(cells ...any) {
	row := make([]string, len(cells))
	for i, c := range cells {
		row[i] = Printable(fmt.Sprint(c))
	}
	t.rows = append(t.rows, row)
}

// WriteTables prints the tables that have rows, separated by blank lines.
func WriteTables(w io.Writer, tables ...*Table) error {
	printed := false
	for _, t := range tables {
		if len(t.rows) == 0 {
			continue
		}
		if printed {
			if _, err := fmt.Fprintln(w); err != nil {
				return err
			}
		}
		printed = true
		if err := t.write(w); err != nil {
			return err
		}
	}
	return nil
}

func (t *Table) write(w io.Writer) error {
	var out bytes.Buffer
	tw := tabwriter.NewWriter(&out, 0, 0, 2, ' ', 0)
	for _, row := range append([][]string{t.heading}, t.rows...) {
		fmt.Fprintln(tw, strings.Join(row, "\t"))
	}
	if err := tw.Flush(); err != nil {
		return err
	}
	for line := range strings.Lines(out.String()) {
		if _, err := fmt.Fprintln(w, strings.TrimRight(line, " \n")); err != nil {
			return err
		}
	}
	return nil
}
