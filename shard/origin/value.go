package origin

import (
	"bytes"
	"encoding/json"
	"strings"

	"ringside/shard"
	"ringside/shard/keyspace"
)

// assignment is a column that a write stores, with its value as json_populate_record must get it.
type assignment struct {
	keyspace.Column
	// lossy says that the value was given as a JSON array or object, which does not show all of what such a column
	// holds: the bounds of an array, or whether an array of json has further dimensions.
	lossy bool
}

// assign prepares a given value for its column.
func (c column) assign(given keyspace.Column) (assignment, error) {
	if given.Text && c.isJSON() {
		doc, ok := unwrap(given.Value)
		if !ok {
			const reason = "holds JSON, and the text given is none"
			return assignment{}, &shard.BadRowError{Column: given.Name, Reason: reason}
		}
		given.Value = doc
	}
	if !c.Nested {
		return assignment{Column: given}, nil
	}
	if given.Text {
		given.Value = c.asRead(given.Value)
	}
	var err error
	first := bytes.TrimSpace(given.Value)[0]
	switch {
	case first == '[' && (c.Base == "_json" || c.Base == "_jsonb"):
		given.Value, err = documentsLiteral(given.Value)
	case first == '{' && c.Base == "hstore":
		given.Value, err = hstoreLiteral(given.Value)
	}
	if err != nil {
		return assignment{}, &shard.BadRowError{Column: given.Name, Reason: err.Error()}
	}
	return assignment{Column: given, lossy: first == '[' || first == '{'}, nil
}

// sql is the new value in an update of the row t. A value that would read the same as the stored one leaves that as it
// is, so that writing back what was read loses nothing.
func (a assignment) sql() string {
	stored, given := "t."+quote(a.Name), "given."+quote(a.Name)
	if !a.lossy {
		return given
	}
	return "case when to_json(" + stored + ")::jsonb::text = to_json(" + given + ")::jsonb::text then " + stored +
		" else " + given + " end"
}

// unwrap returns the document that a JSON string spells out, if it does.
func unwrap(value json.RawMessage) (doc json.RawMessage, ok bool) {
	var text string
	if json.Unmarshal(value, &text) != nil || !json.Valid([]byte(text)) {
		return nil, false
	}
	return json.RawMessage(text), true
}

// asRead takes the text of a nested value as HGET gives it, which is JSON. Any other text is left for the type's input
// function, for which {} is the empty array.
func (c column) asRead(value json.RawMessage) json.RawMessage {
	doc, ok := unwrap(value)
	if ok && (doc[0] == '[' || bytes.HasPrefix(doc, []byte(`{"`)) || doc[0] == '{' && c.Base == "hstore") {
		return doc
	}
	return value
}

// literalEscapes are those of a quoted element in the text of an array or an hstore.
var literalEscapes = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

func quoteElement(text string) string { return `"` + literalEscapes.Replace(text) + `"` }

// documentsLiteral turns a JSON array into the text of an array of json with one dimension, as a JSON string.
// json_populate_record would take elements that are arrays for further dimensions.
func documentsLiteral(array json.RawMessage) (json.RawMessage, error) {
	var docs []json.RawMessage
	if err := json.Unmarshal(array, &docs); err != nil {
		return nil, err
	}
	elements := make([]string, len(docs))
	for i, doc := range docs {
		if elements[i] = "NULL"; string(doc) != "null" {
			elements[i] = quoteElement(string(doc))
		}
	}
	return json.Marshal("{" + strings.Join(elements, ",") + "}")
}

// hstoreLiteral turns a JSON object, which is how an hstore is read, into the text of one, as a JSON string. A member
// that is no string is stored as its JSON text.
func hstoreLiteral(object json.RawMessage) (json.RawMessage, error) {
	var members map[string]json.RawMessage
	if err := json.Unmarshal(object, &members); err != nil {
		return nil, err
	}
	pairs := make([]string, 0, len(members))
	for name, member := range members {
		value, text := "NULL", string(member)
		if member[0] == '"' {
			if err := json.Unmarshal(member, &text); err != nil {
				return nil, err
			}
		}
		if string(member) != "null" {
			value = quoteElement(text)
		}
		pairs = append(pairs, quoteElement(name)+"=>"+value)
	}
	return json.Marshal(strings.Join(pairs, ","))
}
