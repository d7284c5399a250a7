package syntax

// These are the bytes of memory that a statement takes at once while it is analyzed, routed and split.
const (
	baseCost       = 64 << 10
	byteCost       = 6   // for each byte of the text
	parsedByteCost = 20  // more for each that the parser is given
	tokenCost      = 500 // for each token that it is given
	literalCost    = 100 // as a key
	cellCost       = 48  // for each token of an INSERT
)

// MostLiterals returns how many literals a statement can have whose TreeCost is within some bytes.
func MostLiterals(bytes int) int { return bytes / literalCost }

// ScanCost returns the memory, in bytes, that a Scanner takes at once for so many literals.
func ScanCost(literals int) int { return 32 * literals }

// TreeCost returns an upper estimate of the memory, in bytes, that it takes at once to analyze and route the statement,
// and to split it if it is an INSERT. It reads the whole text.
func (s *Scanned) TreeCost() int {
	cuts, _ := s.analysisCuts()
	all, parsed, parsedBytes := s.Count(cuts)
	cost := baseCost + byteCost*len(s.Text) + parsedByteCost*parsedBytes + tokenCost*parsed + literalCost*len(s.Literals)
	if s.HasWord("insert") {
		cost += cellCost * all
	}
	return cost
}

// HasWord reports whether the statement has a keyword, which is given in lower case.
func (s *Scanned) HasWord(word string) bool {
	for l := s.lexer(); l.next() != endToken; {
		if IsWord(l.token(), word) {
			return true
		}
	}
	return false
}

// Count returns the number of the statement's tokens, and of its tokens and its bytes outside of cuts.
func (s *Scanned) Count(cuts []Cut) (tokens, keptTokens, keptBytes int) {
	keptBytes = len(s.Text)
	for _, c := range cuts {
		keptBytes -= int(c.End - c.Start)
	}
	for l := s.lexer(); l.next() != endToken; tokens++ {
		for len(cuts) > 0 && int(cuts[0].End) <= l.start {
			cuts = cuts[1:]
		}
		if len(cuts) == 0 || l.start <= int(cuts[0].Start) { // the first token of a cut counts for its filler
			keptTokens++
		}
	}
	return tokens, keptTokens, keptBytes
}
