package servers

import (
	"io"
	"regexp"
	"strings"
	"time"

	"ringside/internal/rig"
	"ringside/resp"
)

// delayFirstReply holds back the first reply of each connection.
func delayFirstReply(delay time.Duration) rig.Tap {
	return func() (toServer, toClient rig.Copier) {
		return nil, func(client io.Writer, server io.Reader) error {
			time.Sleep(delay)
			_, err := io.Copy(client, server)
			return err
		}
	}
}

// replaceField replaces the fields of INFO server whose names match a pattern by one line, so that the installed Redis
// passes for another product or version.
func replaceField(names, line string) rig.Tap {
	edit := infoEdit{regexp.MustCompile(`(?m)^(` + names + `):[^\r]*`), line}
	return func() (toServer, toClient rig.Copier) { return nil, edit.copyReplies }
}

type infoEdit struct {
	field *regexp.Regexp
	line  string
}

func (e infoEdit) copyReplies(to io.Writer, from io.Reader) error {
	var unread []byte
	buf := make([]byte, 32<<10)
	for {
		n, err := from.Read(buf)
		if err != nil {
			return err
		}
		var out []byte
		if out, unread, err = e.edit(append(unread, buf[:n]...)); err != nil {
			return err
		}
		if _, err := to.Write(out); err != nil {
			return err
		}
	}
}

// edit passes on the whole replies at the beginning of in.
func (e infoEdit) edit(in []byte) (out, rest []byte, err error) {
	for {
		reply, n, err := resp.Decode(in)
		switch {
		case n == 0 || err != nil:
			return out, in, err
		case strings.HasPrefix(reply.Text, "# Server"):
			out = resp.AppendBulk(out, e.field.ReplaceAllString(reply.Text, e.line))
		default:
			out = append(out, in[:n]...)
		}
		in = in[n:]
	}
}
