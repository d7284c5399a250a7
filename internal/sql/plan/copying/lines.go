package copying

// lineEnd is how the lines of text or CSV end. The first line decides for all.
type lineEnd uint8

const (
	undecided lineEnd = iota
	lf
	cr
	crlf
)

// countedInQuotes is the byte that a server counts as a line within a quoted field of CSV.
func (e lineEnd) countedInQuotes() byte {
	if e == lf {
		return '\n'
	}
	return '\r'
}

// needMore is the result of a peek beyond the data so far, and endOfInput beyond all data.
const (
	needMore   = -1
	endOfInput = -2
)

func (s *Splitter) peek(at int) int {
	switch {
	case at < len(s.buf):
		return int(s.buf[at])
	case s.closed:
		return endOfInput
	}
	return needMore
}

// nextLine scans from s.pos. Where a byte's meaning depends on one that has not come, it leaves s.pos at that byte.
func (s *Splitter) nextLine(row *Row) (bool, error) {
	if s.done {
		return false, nil
	}
	for buf := s.buf; s.pos < len(buf); s.pos++ {
		if !s.special[buf[s.pos]] {
			at := s.pos + 1
			for at < len(buf) && !s.special[buf[at]] {
				at++
			}
			if s.pos, s.escaped = at, false; at == len(buf) {
				break
			}
		}
		c := buf[s.pos]
		if c == '\\' && (!s.format.CSV || s.pos == s.start && !s.format.StrictMarker) {
			switch ends, known, err := s.marker(); {
			case err != nil || !known:
				return false, err
			case ends:
				return s.lastLine(row), nil
			case !s.format.CSV:
				s.pos = min(s.pos+1, len(buf)-1) // whatever follows is data
				continue
			}
		}
		if s.format.CSV {
			s.followQuotes(c)
		}
		if (c == '\n' || c == '\r') && !s.quoted {
			return s.endLine(row, c)
		}
	}
	return s.closed && s.lastLine(row), nil
}

func (s *Splitter) followQuotes(c byte) {
	f := &s.format
	escapes := c == f.Escape && f.Escape != f.Quote
	if c == f.Quote && !s.escaped {
		s.quoted = !s.quoted
	}
	s.escaped = escapes && s.quoted && !s.escaped
	if s.quoted && c == s.eol.countedInQuotes() {
		s.line++
	}
}

// endLine handles the CR or LF at s.pos.
func (s *Splitter) endLine(row *Row, c byte) (bool, error) {
	found, size := lf, 1
	if c == '\r' {
		found = cr
	}
	if found == cr && (s.eol == undecided || s.eol == crlf) {
		switch s.peek(s.pos + 1) {
		case needMore:
			return false, nil
		case '\n':
			found, size = crlf, 2
		}
	}
	if s.eol != undecided && s.eol != found {
		return false, s.strayLineEnd(c)
	}
	s.eol = found
	s.emit(row, s.pos, s.pos+size)
	s.line++
	return true, nil
}

func (s *Splitter) strayLineEnd(c byte) error {
	name, escape := "newline", `"\n"`
	if c == '\r' {
		name, escape = "carriage return", `"\r"`
	}
	if s.format.CSV {
		return badFormat("Use quoted CSV field to represent "+name+".", "unquoted "+name+" found in data")
	}
	return badFormat("Use "+escape+" to represent "+name+".", "literal "+name+" found in data")
}

// lastLine ends the data at s.pos, and reports whether a row comes before that.
func (s *Splitter) lastLine(row *Row) bool {
	if s.done = true; s.pos == s.start {
		return false
	}
	s.emit(row, s.pos, s.pos)
	return true
}

// marker says whether the backslash at s.pos begins the end-of-data marker. known is false if more data is needed.
func (s *Splitter) marker() (ends, known bool, err error) {
	const (
		corrupt    = "end-of-copy marker corrupt"
		otherStyle = "end-of-copy marker does not match previous newline style"
		notAlone   = "end-of-copy marker is not alone on its line"
	)
	if c := s.peek(s.pos + 1); c != '.' {
		return false, c != needMore, nil
	}
	c := s.peek(s.pos + 2)
	first := c
	if s.eol == crlf && c == '\r' {
		c = s.peek(s.pos + 3)
	}
	var fault string
	switch {
	case c == needMore:
		return false, false, nil
	case s.format.CSV && (c != '\n' && c != '\r' || s.eol == crlf && first != '\r'):
		return false, true, nil // it is data
	case c != '\n' && c != '\r' && s.format.StrictMarker:
		fault = notAlone
	case c != '\n' && c != '\r':
		fault = corrupt
	case s.eol == crlf && first != '\r', s.eol != undecided && (c == '\r') != (s.eol == cr):
		fault = otherStyle
	case s.format.StrictMarker && s.pos > s.start:
		fault = notAlone
	default:
		return true, true, nil
	}
	return false, true, badFormat("", fault)
}
