package sqlroute

// Scanner splits a text into statements by PostgreSQL's lexical rules. The zero value is ready.
type Scanner struct {
	// Backslashes says that standard_conforming_strings is off, so that a backslash escapes in every string.
	Backslashes bool
}

// Next scans the first statement of text.
func (s *Scanner) Next(text []byte, into *Scanned) (rest []byte, err error) {
	*into = Scanned{Text: text, Shape: text}
	return nil, nil
}

// parserText returns the text to give to the parser. Positions in it are those in Text.
func (s *Scanned) parserText() string { return string(s.Text) }
