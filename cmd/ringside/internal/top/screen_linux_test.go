package top

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"ringside/internal/rig"
)

// terminal opens a pseudo-terminal. The test types and reads at the controlling end; the program gets the other.
func terminal(t *testing.T) (control, program *os.File) {
	t.Helper()
	control, err := os.OpenFile("/dev/ptmx", os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = control.Close() })
	n, err := unix.IoctlGetInt(int(control.Fd()), unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(int(control.Fd()), unix.TIOCSPTLCK, 0)
	}
	if err == nil {
		err = unix.IoctlSetWinsize(int(control.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Row: 24, Col: 60})
	}
	if err == nil {
		program, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", n), os.O_RDWR|unix.O_NOCTTY, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = program.Close() })
	return control, program
}

// recorder collects what a program draws.
type recorder struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (s *recorder) read(f *os.File) {
	part := make([]byte, 4096)
	for {
		n, err := f.Read(part)
		s.mu.Lock()
		s.text.Write(part[:n])
		s.mu.Unlock()
		if err != nil {
			return
		}
	}
}

func (s *recorder) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.String()
}

// The live view draws on a real terminal, ends without an error on q and on Ctrl-C, and restores the terminal.
func TestTopOnATerminal(t *testing.T) {
	addr := countingSidecar(t)
	for how, key := range map[string]string{"q": "q", "Ctrl-C": "\x03"} {
		t.Run(how, func(t *testing.T) {
			control, program := terminal(t)
			before, err := unix.IoctlGetTermios(int(program.Fd()), unix.TCGETS)
			if err != nil {
				t.Fatal(err)
			}
			var out recorder
			go out.read(control)
			cmd := exec.CommandContext(t.Context(), os.Args[0])
			cmd.Env = append(os.Environ(), drawEnv+"="+addr)
			cmd.Stdin, cmd.Stdout, cmd.Stderr = program, program, program
			cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			// The second view has rates.
			rig.Await(t, "three views are drawn", func() bool { return strings.Count(out.String(), cursorHome) >= 3 })
			now, err := unix.IoctlGetTermios(int(program.Fd()), unix.TCGETS)
			if err != nil || now.Lflag&(unix.ICANON|unix.ECHO) != 0 {
				t.Errorf("keys would not come at once: %x, %v", now.Lflag, err)
			}
			if _, err := control.WriteString("x" + key); err != nil {
				t.Fatal(err)
			}
			if err := cmd.Wait(); err != nil {
				t.Errorf("it ended with %v: %q", err, out.String())
			}
			if after, err := unix.IoctlGetTermios(int(program.Fd()), unix.TCGETS); err != nil || *after != *before {
				t.Errorf("the terminal is left as %+v, was %+v: %v", after, before, err)
			}
			rig.Await(t, "the screen is left", func() bool { return strings.HasSuffix(out.String(), leaveScreen) })
			text := out.String()
			if !strings.HasPrefix(text, enterScreen) || !strings.Contains(text, "REQUESTS/S") || !strings.Contains(text, "c2     down") {
				t.Errorf("it drew %q", text)
			}
			lastView := text[strings.LastIndex(text, cursorHome)+len(cursorHome):]
			plain := strings.NewReplacer(boldOn, "", boldOff, "", clearLineEnd, "", clearScreenEnd, "", leaveScreen, "")
			for line := range strings.SplitSeq(lastView, "\r\n") {
				if line = plain.Replace(line); len([]rune(line)) > 60 {
					t.Errorf("a line is longer than the terminal is wide: %q", line)
				}
			}
		})
	}
}
