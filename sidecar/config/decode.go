package config

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"
)

// position of a value in the file, both from 1.
type position struct{ line, col int }

// decoder walks the tree of YAML nodes against the struct tags of Config, and remembers where each value stood for the checks that
// come afterwards. (The library's own decoding prints values, secrets included, and forgets positions.) A path such as
// "caches[1].weight" names a value.
type decoder struct {
	sources sources

	file    string
	machine machine
	errs    Errors
	found   map[string]position
	failed  map[string]bool // values that have a fault already
	// written has each scalar as it stands in the file, and resolved what that came to, if it is no secret.
	written, resolved map[string]string
	// doubts say why a value is probably not what was meant. Each is added to the value's fault, or else is a warning.
	doubts map[string]string
}

// fault reports a fault of the value at path, or of the nearest value around it if it is missing. Only the first fault of a value
// counts: the second would follow from it.
func (d *decoder) fault(path, format string, args ...any) {
	if d.failed[path] {
		return
	}
	d.failed[path] = true
	message := fmt.Sprintf(format, args...)
	if value := d.resolved[path]; !isPattern(path) {
		message = strings.ReplaceAll(message, strconv.Quote(value), strconv.Quote(Redact(value)))
	}
	if doubt := d.doubts[path]; doubt != "" {
		message += "; " + doubt
	}
	d.faultAt(nearestPosition(d.found, path), "%s", message)
}

// nearestPosition returns where the value at path stands, or what it would be part of.
func nearestPosition(found map[string]position, path string) position {
	for ; path != ""; path = parent(path) {
		if p, ok := found[path]; ok {
			return p
		}
	}
	return found[""]
}

func (d *decoder) faultAt(p position, format string, args ...any) {
	d.errs = append(d.errs, Error{File: d.file, Line: max(p.line, 1), Col: p.col, Msg: fmt.Sprintf(format, args...)})
}

func (d *decoder) has(path string) bool {
	_, ok := d.found[path]
	return ok
}

// parent returns the path of what a value is part of; "" is the document.
func parent(path string) string {
	return path[:max(strings.LastIndexAny(path, ".["), 0)]
}

// document decodes the only document of text into c. It returns false if there is nothing to check any further.
func (d *decoder) document(text []byte, c *Config) bool {
	stream := yaml.NewDecoder(bytes.NewReader(text))
	var doc, second yaml.Node
	switch err := stream.Decode(&doc); {
	case errors.Is(err, io.EOF):
		d.faultAt(position{1, 1}, "the file is empty")
		return false
	case err != nil:
		d.syntax(text, err)
		return false
	}
	switch err := stream.Decode(&second); {
	case err == nil:
		d.faultAt(position{second.Line, second.Column}, "a second document: a configuration is one")
		return false
	case !errors.Is(err, io.EOF):
		d.syntax(text, err)
		return false
	}
	root := doc.Content[0]
	if isNull(root) {
		d.faultAt(position{root.Line, root.Column}, "the file is empty")
		return false
	}
	d.value(root, reflect.ValueOf(c).Elem(), "")
	return root.Kind == yaml.MappingNode
}

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null" }

// name returns how messages call a path.
func name(path string) string {
	return cmp.Or(path, "the configuration")
}

// value decodes n, which stands at path, into v.
func (d *decoder) value(n *yaml.Node, v reflect.Value, path string) {
	d.found[path] = position{n.Line, n.Column}
	switch {
	case n.Kind == yaml.AliasNode:
		d.fault(path, "%s: aliases are not supported, write the value out", name(path))
		return
	case isNull(n) && n.Anchor != "":
		d.fault(path, "%s has no value: text that begins with & must stand in quotes", name(path))
		return
	case isNull(n):
		d.fault(path, "%s has no value: give it one, or remove the key", name(path))
		return
	}
	switch target := v.Addr().Interface().(type) {
	case *time.Duration:
		convert(d, n, path, "a duration, such as 10m", target, ParseDuration)
		return
	case *Size:
		convert(d, n, path, "a size, such as 64MiB", target, parseSize)
		return
	case *FileMode:
		convert(d, n, path, "a file mode, such as 660", target, parseFileMode)
		return
	case *Secret:
		if text, ok := d.text(n, path, "text", verbatim); ok {
			*target = Secret(text)
			d.doubtPadded(path, n.Value, text)
			d.doubtPublished(path, text)
		}
		return
	case *DSN:
		*target = d.dsn(n, path)
		return
	}
	switch v.Kind() {
	case reflect.Struct:
		d.mapping(n, v, path)
	case reflect.Slice:
		d.list(n, v, path)
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		setDefaults(v)
		d.value(n, v.Elem(), path)
	case reflect.String:
		v.SetString(d.plain(n, path))
	case reflect.Int:
		d.integer(n, v, path)
	case reflect.Bool:
		d.boolean(n, v, path)
	default:
		panic("config: no decoding for " + v.Type().String())
	}
}

// convert decodes a scalar with a parser, whose error must not quote the text.
func convert[T any](d *decoder, n *yaml.Node, path, wanted string, target *T, parse func(string) (T, error)) {
	text, ok := d.text(n, path, wanted, verbatim)
	if !ok {
		return
	}
	var err error
	if *target, err = parse(strings.TrimSpace(text)); err != nil {
		d.fault(path, "%s %v", path, err)
	}
}

// text returns the text of a scalar with its references resolved. Numbers and words with a meaning of their own in YAML
// must stand in quotes where text is wanted: 0123 and yes would not stay what they are.
func (d *decoder) text(n *yaml.Node, path, wanted string, quote quoter) (string, bool) {
	if n.Kind != yaml.ScalarNode {
		d.fault(path, "%s must be %s, not %s", name(path), wanted, kind(n))
		return "", false
	}
	// Quotes would not cure a port without a host. The check of the address says what does.
	barePort := (isAddress(path) || isOwnAddress(path)) && digits.MatchString(n.Value)
	if n.ShortTag() != "!!str" && wanted == "text" && !barePort {
		d.fault(path, "%s must be text, and this is %s: put it in quotes", path, kind(n))
		return "", false
	}
	d.written[path] = n.Value
	if n.Style == 0 && curlyQuoted.MatchString(n.Value) {
		d.doubts[path] = `its typographic quotes are part of the value: write "`
	}
	text, err := d.resolve(path, n.Value, quote)
	if err != nil {
		d.fault(path, "%s %v", path, err)
	}
	return text, err == nil
}

// plain returns a text that is no secret, and that messages and check-config therefore show.
func (d *decoder) plain(n *yaml.Node, path string) string {
	if isCacheAddress(path) { // completeCache takes the password out of it
		text, _ := d.text(n, path, "text", quoteInURL)
		d.doubtPublished(path, text)
		return text
	}
	text, ok := d.text(n, path, "text", verbatim)
	if !ok {
		return ""
	}
	if holdsPassword(text) && (!isPattern(path) || !strings.Contains(text, "{")) {
		d.fault(path, "%s is %q: a URL or connection string belongs in a cache's addr or in a dsn", path, Redact(text))
		return ""
	}
	if text != n.Value {
		text = strings.TrimSpace(text)
	}
	d.resolved[path] = text
	return text
}

func (d *decoder) dsn(n *yaml.Node, path string) DSN {
	text, ok := d.text(n, path, "text", quoteInDSN)
	if !ok || text == "" {
		return ""
	}
	d.doubtPublished(path, text)
	dsn, err := ParseDSN(text)
	if err != nil {
		d.fault(path, "%s %v", path, err)
	} else if isAmbiguous(dsn) {
		d.doubts[path] = "its last @ is not taken for the end of the password: write any other @ as %40, " +
			"and a / in the password as %2F"
	}
	return dsn
}

// referred returns the node that a reference in the place of a number or a truth value stands for, and any other node
// as it is. It returns nil after a fault.
func (d *decoder) referred(n *yaml.Node, path string) *yaml.Node {
	if n.Kind != yaml.ScalarNode || n.ShortTag() != "!!str" {
		return n
	}
	text, ok := d.text(n, path, "text", verbatim)
	switch {
	case !ok:
		return nil
	case text == n.Value:
		return n
	}
	return &yaml.Node{Kind: yaml.ScalarNode, Value: strings.TrimSpace(text)} // without a tag, it is typed by its text
}

func (d *decoder) boolean(n *yaml.Node, v reflect.Value, path string) {
	if n = d.referred(n, path); n == nil {
		return
	}
	if n.Kind != yaml.ScalarNode || n.ShortTag() != "!!bool" {
		d.fault(path, "%s must be true or false, not %s", path, kind(n))
		return
	}
	v.SetBool(strings.EqualFold(n.Value, "true")) // YAML also has True and TRUE
}

var canonicalInt = regexp.MustCompile(`^(0|-?[1-9][0-9]*)$`)

func (d *decoder) integer(n *yaml.Node, v reflect.Value, path string) {
	if n = d.referred(n, path); n == nil {
		return
	}
	if canonicalInt.MatchString(n.Value) { // templates put numbers in quotes
		n = &yaml.Node{Kind: yaml.ScalarNode, Value: n.Value}
	}
	if n.Kind == yaml.ScalarNode && n.ShortTag() == "!!float" && canonicalInt.MatchString(n.Value) { // YAML makes one of what no integer holds
		d.fault(path, "%s is too large a number", path)
		return
	}
	if n.Kind != yaml.ScalarNode || n.ShortTag() != "!!int" {
		d.fault(path, "%s must be a whole number, not %s", path, kind(n))
		return
	}
	i, err := strconv.ParseInt(n.Value, 10, 0)
	switch {
	case !canonicalInt.MatchString(n.Value): // 010 would be eight
		d.fault(path, "%s must be a whole number in plain digits, without leading zero", path)
	case err != nil:
		d.fault(path, "%s is too large a number", path)
	default:
		v.SetInt(i)
	}
}

// kind describes a node without its value.
func kind(n *yaml.Node) string {
	switch n.Kind {
	case yaml.MappingNode:
		return "a mapping"
	case yaml.SequenceNode:
		return "a list"
	}
	switch n.ShortTag() {
	case "!!str":
		return "text"
	case "!!int":
		return "a number"
	case "!!float":
		return "a number with a fraction"
	case "!!bool":
		return "true or false"
	case "!!timestamp":
		return "a date"
	case "!!null":
		return "empty"
	}
	return "a value with a tag"
}

// setDefaults is given a pointer to a list's element or to an optional section, which may have defaults of its own.
func setDefaults(pointer reflect.Value) {
	switch target := pointer.Interface().(type) {
	case *Postgres:
		setPostgresDefaults(target)
	case *PostgresUser:
		setUserDefaults(target)
	case interface{ setDefaults() }:
		target.setDefaults()
	}
}

func (d *decoder) list(n *yaml.Node, v reflect.Value, path string) {
	if n.Kind != yaml.SequenceNode {
		d.fault(path, "%s must be a list, not %s", path, kind(n))
		return
	}
	v.Set(reflect.MakeSlice(v.Type(), len(n.Content), len(n.Content)))
	for i, item := range n.Content {
		setDefaults(v.Index(i).Addr())
		d.value(item, v.Index(i), fmt.Sprintf("%s[%d]", path, i))
	}
}

func (d *decoder) mapping(n *yaml.Node, v reflect.Value, path string) {
	if n.Kind != yaml.MappingNode {
		d.fault(path, "%s must be a mapping of keys to values, not %s", name(path), kind(n))
		return
	}
	fields := map[string]reflect.Value{}
	var known []string
	for _, key := range keysOf(v.Type()) {
		fields[key.name] = v.FieldByIndex(key.index)
		known = append(known, key.name)
	}
	seen := map[string]int{}
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, value := n.Content[i], n.Content[i+1]
		at := position{key.Line, key.Column}
		field, ok := fields[key.Value]
		switch {
		case key.ShortTag() == "!!merge":
			d.faultAt(at, "merge keys are not supported, write the values out")
		case key.Kind != yaml.ScalarNode:
			d.faultAt(at, "a key must be text, not %s", kind(key))
		case !ok:
			d.faultAt(at, "%s", unknownKey(key.Value, isNull(value), path, known))
		case seen[key.Value] > 0:
			d.faultAt(at, "%s is given twice, first at line %d", join(path, key.Value), seen[key.Value])
		default:
			seen[key.Value] = key.Line
			d.value(value, field, join(path, key.Value))
		}
	}
}

func join(path, key string) string {
	if path == "" {
		return key
	}
	return path + "." + key
}
