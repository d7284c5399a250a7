package top

import (
	"errors"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// screen is a terminal in full-screen mode.
type screen struct {
	in, out *os.File
	saved   unix.Termios // the settings that close restores
}

// ANSI escape sequences.
const (
	enterScreen    = "\x1b[?1049h\x1b[?25l" // switch to the alternate screen and hide the cursor
	leaveScreen    = "\x1b[?25h\x1b[?1049l"
	cursorHome     = "\x1b[H"
	clearLineEnd   = "\x1b[K"
	clearScreenEnd = "\x1b[J"
	boldOn         = "\x1b[1m"
	boldOff        = "\x1b[0m"
)

// openScreen puts the terminal into full-screen mode. The caller must close the screen to restore it.
func openScreen(in, out *os.File) (*screen, error) {
	s := &screen{in: in, out: out}
	saved, err := unix.IoctlGetTermios(int(in.Fd()), getTermios)
	if err != nil {
		return nil, errors.New("there is no terminal here")
	}
	if _, err := unix.IoctlGetWinsize(int(out.Fd()), unix.TIOCGWINSZ); err != nil {
		return nil, errors.New("the output is no terminal")
	}
	s.saved = *saved
	// Deliver each key at once and without echo. Ctrl-C still raises a signal.
	cbreak := s.saved
	cbreak.Lflag &^= unix.ICANON | unix.ECHO
	cbreak.Cc[unix.VMIN], cbreak.Cc[unix.VTIME] = 1, 0
	if err := unix.IoctlSetTermios(int(in.Fd()), setTermios, &cbreak); err != nil {
		return nil, err
	}
	_, err = out.WriteString(enterScreen)
	return s, err
}

func (s *screen) close() {
	_, _ = s.out.WriteString(leaveScreen) // a terminal that is gone needs no restoring
	_ = unix.IoctlSetTermios(int(s.in.Fd()), setTermios, &s.saved)
}

// awaitQuit calls quit when the user presses q or the terminal is gone.
func (s *screen) awaitQuit(quit func()) {
	key := make([]byte, 1)
	for {
		if n, err := s.in.Read(key); err != nil || n == 1 && (key[0] == 'q' || key[0] == 'Q') {
			quit()
			return
		}
	}
}

// draw shows the body below a title, cut to the size of the terminal. The title and the headings are bold.
func (s *screen) draw(title string, body []string) {
	columns, rows := 80, 24
	size, err := unix.IoctlGetWinsize(int(s.out.Fd()), unix.TIOCGWINSZ)
	if err == nil && size.Col > 0 && size.Row > 0 {
		columns, rows = int(size.Col), int(size.Row)
	}
	lines := append([]string{title, ""}, body...)
	var b strings.Builder
	b.WriteString(cursorHome)
	for i, line := range lines[:min(len(lines), rows-1)] {
		bold := i == 0 || lines[i-1] == "" && line != ""
		if bold {
			b.WriteString(boldOn)
		}
		b.WriteString(truncate(line, columns))
		if bold {
			b.WriteString(boldOff)
		}
		b.WriteString(clearLineEnd + "\n")
	}
	b.WriteString(clearScreenEnd)
	_, _ = s.out.WriteString(b.String())
}

// truncate cuts a line to at most that many characters.
func truncate(line string, columns int) string {
	if r := []rune(line); len(r) > columns {
		return string(r[:columns])
	}
	return line
}
