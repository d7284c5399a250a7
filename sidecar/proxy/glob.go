package proxy

// matchGlob reports whether a name matches a pattern by Redis's rules: * and ?, classes such as [^a-c], and \ before a
// character that stands for itself. It works on bytes, and no pattern is malformed.
func matchGlob(pattern, name string) bool {
	if name == "" {
		return pattern == "" // in Redis not even * matches the empty name
	}
	star, resume := -1, 0 // behind the last *, and where in name its match ends
	p, n := 0, 0
	for p < len(pattern) || n < len(name) {
		if p < len(pattern) && pattern[p] == '*' {
			p++
			star, resume = p, n
			continue
		}
		if p < len(pattern) && n < len(name) {
			if size, ok := matchByte(pattern[p:], name[n]); ok {
				p, n = p+size, n+1
				continue
			}
		}
		if star < 0 || resume == len(name) {
			return false
		}
		resume++
		p, n = star, resume
	}
	return true
}

// matchByte matches a byte against the first element of a pattern, which is no *, and returns that element's length.
func matchByte(pattern string, c byte) (size int, ok bool) {
	switch {
	case pattern[0] == '?':
		return 1, true
	case pattern[0] == '\\' && len(pattern) > 1:
		return 2, pattern[1] == c
	case pattern[0] != '[':
		return 1, pattern[0] == c
	}
	i, negated := 1, len(pattern) > 1 && pattern[1] == '^'
	if negated {
		i++
	}
	for i < len(pattern) && pattern[i] != ']' {
		switch rest := pattern[i:]; {
		case rest[0] == '\\' && len(rest) > 1:
			ok, i = ok || rest[1] == c, i+2
		case len(rest) > 2 && rest[1] == '-':
			ok, i = ok || min(rest[0], rest[2]) <= c && c <= max(rest[0], rest[2]), i+3
		default:
			ok, i = ok || rest[0] == c, i+1
		}
	}
	return min(i+1, len(pattern)), ok != negated
}
