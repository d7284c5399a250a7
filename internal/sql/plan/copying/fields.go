package copying

import "strings"

// controls are written in the text format as a backslash and one of controlLetters.
const (
	controls       = "\b\f\n\r\t\v"
	controlLetters = "bfnrtv"
)

// textField implements Field for the text format.
func (s *Splitter) textField(line []byte, index int) []byte {
	start, end, plain := 0, 0, true
	for ; end < len(line); end++ {
		if c := line[end]; c == '\\' {
			if end == len(line)-1 {
				break // a server drops a backslash with which the data ends
			}
			end, plain = end+1, false
		} else if c == s.format.Delimiter {
			if index == 0 {
				break
			}
			index, start, plain = index-1, end+1, true
		}
	}
	switch raw := line[start:end]; {
	case index > 0 || string(raw) == s.format.Null:
		return nil
	case plain:
		return raw
	default:
		s.value = unescape(s.value[:0], raw)
		return s.value
	}
}

// unescape appends the value of a field of the text format, in which every backslash is followed by something.
func unescape(dst, raw []byte) []byte {
	for i := 0; i < len(raw); i++ {
		c := raw[i]
		if c == '\\' {
			i++
			c = raw[i]
			if n, digits := number(raw[i:], 8, 3); digits > 0 {
				c, i = n, i+digits-1
			} else if n, digits := number(raw[i+1:], 16, 2); c == 'x' && digits > 0 {
				c, i = n, i+digits
			} else if control := strings.IndexByte(controlLetters, c); control >= 0 {
				c = controls[control]
			}
		}
		dst = append(dst, c)
	}
	return dst
}

// number reads up to most digits, and returns the lowest byte of their value.
func number(text []byte, base byte, most int) (n byte, digits int) {
	for _, c := range text[:min(most, len(text))] {
		digit := base
		if '0' <= c && c <= '9' {
			digit = c - '0'
		} else if lower := c | 0x20; 'a' <= lower && lower <= 'f' {
			digit = lower - 'a' + 10
		}
		if digit >= base {
			break
		}
		n, digits = n*base+digit, digits+1
	}
	return n, digits
}

// csvField implements Field for CSV. Quotes may open and close anywhere in a field.
func (s *Splitter) csvField(line []byte, column Column) []byte {
	f, index, value := &s.format, column.Index, s.value[:0]
	quoted, hasQuotes := false, false
scan:
	for i := 0; i < len(line); i++ {
		c := line[i]
		switch {
		case quoted && c == f.Escape && i+1 < len(line) && (line[i+1] == f.Escape || line[i+1] == f.Quote):
			i++
			c = line[i]
		case !quoted && c == f.Delimiter && index == 0:
			break scan
		case !quoted && c == f.Delimiter:
			index, hasQuotes = index-1, false
			continue
		case c == f.Quote:
			quoted, hasQuotes = !quoted, true
			continue
		}
		if index == 0 {
			value = append(value, c)
		}
	}
	s.value = value
	if index > 0 || string(value) == f.Null && (hasQuotes && column.ForceNull || !hasQuotes && !column.ForceNotNull) {
		return nil
	}
	return value
}
