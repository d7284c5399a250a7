package syntax

// The parser is recursive, has no limit of its own, and backtracks. These limits keep its stack to some megabytes and
// its time in proportion to the statement's length.
const (
	maxBrackets = 2000  // within each other
	maxHeight   = 32768 // tokens on a path from the root of the tree; the server's own stack ends well before

	// The parser may do the work of reading freeWork tokens, and workPerToken more for each token.
	freeWork     = 1 << 18
	workPerToken = 8

	// An attempt that fails costs the parser as much as failureWork tokens, and one more for every bytesPerWork bytes
	// before it, whose characters it counts.
	failureWork  = 8
	bytesPerWork = 512

	// The parser looks past so many brackets or symbols in the time that it needs for one token.
	bracketsPerWork = 32
	symbolsPerWork  = 64
)

var (
	errTooDeep = &Error{
		Code:    "54001",
		Message: "statement is too complex for ringside: its expressions are nested too deeply",
		Hint:    "Leave out needless parentheses, and replace long chains of operators by IN, VALUES or arrays.",
	}
	errTooAmbiguous = &Error{
		Code:    "54001",
		Message: "statement is too complex for ringside: parsing it could take too long",
		Hint:    `Split it, or move nested "((SELECT", SUBSTRING, OVERLAY and JSON_OBJECT to a WITH clause.`,
	}
)

// nesting follows the tokens of a statement and estimates, from above, how high its tree is and how much work the
// parser will have with it, whether it is valid or not.
//
// Work: at a parenthesis that further ones and a query follow, the parser tries a query first and an expression second.
// So it reads what is in the nth parenthesis of such a run up to n times. It reads the arguments of a retriedWord
// twice. These factors multiply when they are nested. At each operator, it reads to the end of the run of symbols.
//
// Height: every token may add a level, but expressions that a separator parts are side by side.
type nesting struct {
	group         // the innermost, or the statement itself
	outer []group // those around it

	tokens, work int64
	offset       int   // of the last token
	symbols      int64 // symbolTokens just before this token
	run          int   // opening brackets just before this token
	retried      bool  // the last token was a retriedWord
}

// group is a pair of brackets.
type group struct {
	readings int64 // how often the parser may read each of its tokens
	failures int64 // attempts at it that may fail, as late as at its end

	base    int32 // levels that no separator ends
	chain   int32 // tokens since the last separator
	longest int32 // of the earlier chains
	inner   int32 // the height of the highest group within it
	spans   bool  // the next separator may be within the expression, as in CASE and BETWEEN
}

func (g *group) height() int32 { return g.base + max(g.chain, g.longest) + g.inner }

func (g *group) separate() {
	if g.spans {
		g.base += g.chain
	} else {
		g.longest = max(g.longest, g.chain)
	}
	g.chain, g.spans = 0, false
}

func (n *nesting) reset() { *n = nesting{group: group{readings: 1}, outer: n.outer[:0]} }

func (n *nesting) depth() int { return len(n.outer) }

// see takes the token at offset. It reports false if there are too many brackets.
func (n *nesting) see(kind tokenKind, word keyword, offset int) bool {
	n.tokens++
	n.addWork(n.readings)
	n.advance(kind, offset)
	run, retried := n.run, n.retried
	n.run, n.retried = 0, word == retriedWord
	n.chain++
	switch kind {
	case openToken:
		n.run = run + 1
		n.outer, n.group = append(n.outer, n.group), group{readings: n.readings}
		n.addWork(n.readings * int64(run/bracketsPerWork))
		if retried {
			n.retry(2)
		}
		return len(n.outer) <= maxBrackets
	case closeToken:
		n.close(offset)
	case commaToken, semicolonToken:
		n.separate()
	case wordToken:
		n.seeWord(word, run)
	}
	return true
}

// advance counts the work of the symbols before a token, which may each be read together with the bytes up to it.
func (n *nesting) advance(kind tokenKind, offset int) {
	n.addWork(n.symbols * int64(offset-n.offset) / symbolsPerWork)
	if n.offset, n.symbols = offset, n.symbols+1; kind != symbolToken {
		n.symbols = 0
	}
}

func (n *nesting) seeWord(word keyword, run int) {
	switch word {
	case separatorWord, orWord:
		n.separate()
	case spanWord, endWord:
		n.spans = true
	case linkWord, atomicWord:
		n.base++
	case queryWord:
		for nth := 2; nth <= run; nth++ {
			g := &n.group
			if nth < run {
				g = &n.outer[len(n.outer)-(run-nth)]
			}
			g.retry(int64(nth))
		}
	}
}

// tooMuchWork is more than any statement may take, and small enough for sums and products not to overflow.
const tooMuchWork = 1 << 36

// retry notes that an attempt at g may fail, and that g is read so many times as often.
func (g *group) retry(times int64) {
	g.failures, g.readings = g.readings, min(g.readings*times, tooMuchWork)
}

func (n *nesting) addWork(work int64) { n.work = min(n.work+work, tooMuchWork) }

func (n *nesting) close(offset int) {
	n.addWork(n.failures * int64(failureWork+offset/bytesPerWork))
	if last := len(n.outer) - 1; last >= 0 {
		height := n.height()
		n.group, n.outer = n.outer[last], n.outer[:last]
		n.inner = max(n.inner, height)
	}
}

// finish returns the verdict on a statement of so many bytes.
func (n *nesting) finish(length int) error {
	n.advance(endToken, length)
	for len(n.outer) > 0 {
		n.close(length)
	}
	switch {
	case n.height() > maxHeight:
		return errTooDeep
	case n.work > freeWork+workPerToken*n.tokens:
		return errTooAmbiguous
	}
	return nil
}
