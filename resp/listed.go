package resp

import (
	"errors"
	"slices"
	"strings"
)

// listing is what a server's COMMAND says of a command beyond the fields of CommandInfo: the name in its own case, and
// flags and categories that Redis 7.0 does not have.
type listing struct {
	name              string
	flags, categories []string
}

// errListing says that a reply is not that of COMMAND.
var errListing = errors.New("the reply is not a list of commands")

// ParseCommands reads a server's reply to COMMAND, in either protocol. The result is sorted by name and, like the
// built-in table, must not be changed once it is shared. Index is 0 throughout. A command without key specs gets one
// from its first key, last key and step. A spec that cannot be followed becomes one of unknown type, so that Keys is
// safe to call whatever the server has said.
func ParseCommands(reply Value) ([]CommandInfo, error) { return parseCommands(reply, "") }

// parseCommands reads commands whose names must begin with prefix.
func parseCommands(list Value, prefix string) ([]CommandInfo, error) {
	if list.Kind != KindArray && list.Kind != KindSet {
		return nil, errListing
	}
	var all []CommandInfo
	for _, entry := range list.Elems {
		c, err := parseCommand(entry.Elems)
		if err != nil || len(c.Name) <= len(prefix) || !strings.HasPrefix(c.Name, prefix) {
			return nil, errListing
		}
		all = append(all, c)
	}
	slices.SortFunc(all, func(a, b CommandInfo) int { return strings.Compare(a.Name, b.Name) })
	return all, nil
}

// parseCommand reads one entry. Redis 5 gives six fields, Redis 6 seven, and later ones ten.
func parseCommand(fields []Value) (CommandInfo, error) {
	if len(fields) < 6 || fields[1].Kind != KindInt {
		return CommandInfo{}, errListing
	}
	var f [10]Value
	copy(f[:], fields)
	l := &listing{name: f[0].Text, flags: textsOf(f[2]), categories: textsOf(f[6])}
	c := CommandInfo{
		Name: strings.ToLower(l.name), Arity: numberOf(f[1]), Tips: textsOf(f[7]), listing: l,
		Flags:      Flags(knownBits(l.flags, flagNames[:])),
		Categories: Categories(knownBits(l.categories, categoryNames[:])),
		First:      numberOf(f[3]), Last: numberOf(f[4]), Step: numberOf(f[5]),
	}
	for _, spec := range f[8].Elems {
		c.KeySpecs = append(c.KeySpecs, parseKeySpec(spec).checked())
	}
	if c.KeySpecs == nil && c.First > 0 {
		c.KeySpecs = []KeySpec{c.specByPosition().checked()}
	}
	c.Class = c.classBySpecs()
	if len(f[9].Elems) == 0 {
		return c, nil
	}
	var err error
	c.Subcommands, err = parseCommands(f[9], c.Name+"|")
	return c, err
}

func parseKeySpec(v Value) KeySpec {
	s := KeySpec{Notes: v.Field("notes").Text, Flags: KeyFlags(knownBits(textsOf(v.Field("flags")), keyFlagNames[:]))}
	begin, find := v.Field("begin_search"), v.Field("find_keys")
	switch spec := begin.Field("spec"); begin.Field("type").Text {
	case "index":
		s.Begin, s.Index = BeginIndex, numberOf(spec.Field("index"))
	case "keyword":
		s.Begin, s.Keyword, s.StartFrom = BeginKeyword, spec.Field("keyword").Text, numberOf(spec.Field("startfrom"))
	}
	spec := find.Field("spec")
	s.Step = numberOf(spec.Field("keystep"))
	switch find.Field("type").Text {
	case "range":
		s.Find, s.Last, s.Limit = FindRange, numberOf(spec.Field("lastkey")), numberOf(spec.Field("limit"))
	case "keynum":
		s.Find, s.Num, s.First = FindKeyNum, numberOf(spec.Field("keynumidx")), numberOf(spec.Field("firstkey"))
	}
	return s
}

// specByPosition is the key spec that First, Last and Step stand for.
func (c *CommandInfo) specByPosition() KeySpec {
	s := KeySpec{
		Flags: KeyRW | KeyAccess | KeyUpdate,
		Begin: BeginIndex, Index: c.First, Find: FindRange, Last: c.Last, Step: c.Step,
	}
	if c.Last >= 0 {
		s.Last = max(c.Last-c.First, 0)
	}
	return s
}

// checked returns s, or a spec of unknown type if s would lead out of the arguments or never end.
func (s KeySpec) checked() KeySpec {
	begins := s.Begin == BeginIndex && s.Index > 0 || s.Begin == BeginKeyword && s.Keyword != ""
	if begins && s.Find != FindUnknown && s.Step > 0 && s.Num >= 0 && s.First >= 0 && s.Limit >= 0 {
		return s
	}
	return KeySpec{Notes: s.Notes, Flags: s.Flags}
}

// classBySpecs is the class of a listed command. It is ClassSingle only where the arity makes sure that the key is
// there: most commands of modules take any number of arguments by the table, and count them themselves.
func (c *CommandInfo) classBySpecs() Class {
	hasKeys := slices.ContainsFunc(c.KeySpecs, func(s KeySpec) bool { return !s.Flags.Has(KeyNotKey) })
	switch {
	case !c.KeysComplete():
		return ClassMulti
	case !hasKeys:
		return ClassOther
	}
	s := &c.KeySpecs[0]
	if len(c.KeySpecs) == 1 && s.fixed() && s.Last == 0 && s.Index == c.First && s.Index < max(c.Arity, -c.Arity) {
		return ClassSingle
	}
	return ClassMulti
}

// fixed reports whether the spec finds its keys by position alone.
func (s *KeySpec) fixed() bool { return s.Begin == BeginIndex && s.Find == FindRange }

// KeysComplete reports whether the key specs find every key of every call. They do not if one says so or is of unknown
// type, or if the command is listed with movable keys that no spec accounts for: then only the server can find them.
func (c *CommandInfo) KeysComplete() bool {
	movable := len(c.KeySpecs) > 1 // Redis calls two ranges with a gap movable too
	for i := range c.KeySpecs {
		s := &c.KeySpecs[i]
		if s.Flags.Has(KeyIncomplete) || s.Begin == BeginUnknown {
			return false
		}
		movable = movable || !s.fixed()
	}
	return movable || !c.Flags.Has(FlagMovablekeys)
}

// ListedName is the name as COMMAND and error replies spell it. That of a module's command may have capital letters.
func (c *CommandInfo) ListedName() string {
	if c.listing != nil {
		return c.listing.name
	}
	return c.Name
}

// numberOf returns an integer of an entry, cut to a size at which sums of positions cannot overflow.
func numberOf(v Value) int {
	const most = 1 << 24
	return int(min(max(v.Int, -most), most))
}

func textsOf(v Value) []string {
	var texts []string
	for _, e := range v.Elems {
		texts = append(texts, e.Text)
	}
	return texts
}

// knownBits sets the bit of each listed name that is among the known ones.
func knownBits(listed, known []string) (bits uint32) {
	for _, name := range listed {
		if i := slices.Index(known, name); i >= 0 {
			bits |= 1 << i
		}
	}
	return bits
}
