package copying

import (
	"cmp"
	"slices"
	"strings"

	"ringside/internal/sql/syntax"
)

// Format describes the data of a COPY. Unless it is Binary or CSV, it is the text format.
type Format struct {
	Binary, CSV              bool
	Header                   bool
	Delimiter, Quote, Escape byte
	Null                     string
	// UTF8 says that text in the data has that encoding.
	UTF8 bool
	// StrictMarker is how servers treat \. from version 18 on: it is data in CSV, and alone on its line in text.
	StrictMarker bool
	// Fields is how many a row has.
	Fields int
}

// Column is a field of the rows, with the options that apply to it.
type Column struct {
	Index                   int
	ForceNull, ForceNotNull bool
}

// Format returns the format but for its Fields. It refuses options that would not have their effect across shards.
// It does not validate the others: the result counts only once a server has accepted the statement.
func (s *Statement) Format() (Format, error) {
	f := Format{Delimiter: '\t', Null: `\N`, Quote: '"', StrictMarker: s.session.Version >= 18}
	if o := syntax.Option(s.tree.Options, "format"); o != nil {
		switch format := argument(o); format {
		case "text":
		case "csv":
			f.CSV, f.Delimiter, f.Null = true, ',', ""
		case "binary":
			f.Binary = true
		default:
			return f, refuse("Use text, csv or binary.", "its format is %s", format)
		}
	}
	encoding := s.session.Encoding
	for _, node := range s.tree.Options {
		o := node.GetDefElem()
		switch value := argument(o); o.Defname {
		case "format", "freeze", "force_quote", "force_null", "force_not_null", "log_verbosity":
		case "delimiter":
			f.Delimiter = firstByte(value)
		case "quote":
			f.Quote = firstByte(value)
		case "escape":
			f.Escape = firstByte(value)
		case "null":
			f.Null = value
		case "header":
			f.Header = slices.Contains([]string{"true", "on", "1", "match"}, strings.ToLower(value))
			if !f.Header && !slices.Contains([]string{"false", "off", "0"}, strings.ToLower(value)) {
				return f, refuse("Give one line of header, or none.", "it has HEADER %s", value)
			}
		case "encoding":
			if !f.Binary { // whose text is always in the client's encoding
				encoding = value
			}
		default:
			if o.Defname != "on_error" || !strings.EqualFold(value, "stop") {
				return f, refuse("Leave it out.", "it has the option %s", strings.ToUpper(o.Defname))
			}
		}
	}
	f.Escape = cmp.Or(f.Escape, f.Quote)
	name := encodingName(encoding)
	f.UTF8 = name == "utf8" || name == "unicode"
	switch {
	case f.Binary:
	case !s.From && name != encodingName(s.session.Encoding):
		return f, refuse("Set client_encoding instead.", "its ENCODING is not the client's")
	case slices.Contains(asciiUnsafe, name):
		return f, refuse("Use UTF8.", "characters of %s can contain the bytes of separators", encoding)
	case !f.UTF8 && !isASCII(f.Null):
		return f, refuse("Use UTF8.", "its NULL string is not ASCII")
	}
	return f, nil
}

// asciiUnsafe has the names, by encodingName, of the encodings in which an ASCII byte can be part of a character.
var asciiUnsafe = []string{
	"sjis", "shiftjis", "mskanji", "win932", "windows932", "shiftjis2004", "big5", "win950", "windows950",
	"gbk", "win936", "windows936", "uhc", "win949", "windows949", "gb18030", "johab",
}

// encodingName keeps what a server compares of an encoding's name: letters in lower case, and digits.
func encodingName(name string) string {
	return strings.Map(func(r rune) rune {
		if 'a' <= r && r <= 'z' || '0' <= r && r <= '9' {
			return r
		}
		return -1
	}, strings.ToLower(name))
}

func firstByte(text string) byte {
	if text == "" {
		return 0
	}
	return text[0]
}
