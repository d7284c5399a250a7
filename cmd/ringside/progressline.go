package main

import (
	"bytes"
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
	var line bytes.Buffer
	if p.terminal {
		line.WriteString("\r\x1b[K") // to the beginning of the line, and clear it
	}
	if text != "" {
		line.WriteString(display.Printable(display.OneLine(text)))
	}
	if !p.terminal {
		if text == "" {
			return
		}
		line.WriteByte('\n')
	}
	_, _ = p.out.Write(line.Bytes()) // progress only
}

// end clears the line.
func (p *progressLine) end() {
	if p.terminal {
		p.say("")
	}
}
