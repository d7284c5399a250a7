package main

import (
	"fmt"
	"io"
	"os"

	"ringside/internal/display"
)

// progressLine says how far something is: in one line that is written over on a terminal, else in a line for each
// change.
type progressLine struct {
	out      io.Writer
	terminal bool
	last     string
}

func newProgressLine(out io.Writer) *progressLine {
	p := &progressLine{out: out}
	if f, ok := out.(*os.File); ok {
		if info, err := f.Stat(); err == nil {
			p.terminal = info.Mode()&os.ModeCharDevice != 0
		}
	}
	return p
}

func (p *progressLine) say(text string) {
	if text == p.last {
		return
	}
	p.last = text
	if text != "" {
		text = display.Printable(display.OneLine(text))
	}
	if p.terminal {
		fmt.Fprint(p.out, "\r\x1b[K"+text) // to the beginning of the line, and clear it
	} else if text != "" {
		fmt.Fprintln(p.out, text)
	}
}

// end clears the line.
func (p *progressLine) end() {
	if p.terminal {
		p.say("")
	}
}
