package keyspace

import "fmt"

// Member is one column of a stored row, as JSON has it.
type Member struct {
	Name   []byte
	Text   []byte // a string's own text, else the JSON text
	String bool
}

// IsNull reports whether the value is JSON's null.
func (m *Member) IsNull() bool { return !m.String && m.Text[0] == 'n' }

// Members appends all columns of a stored row to members, in the table's order. Unlike Row, it keeps NULLs and tells
// strings from other values. The members may alias body. An error means that body is no row.
func Members(members []Member, body []byte) ([]Member, error) {
	s := scanner{b: body, stored: true}
	err := s.object(func(name text) (err error) {
		m := Member{Name: name.decoded()}
		if s.space(); s.peek() != '"' {
			m.Text, _, err = s.value(1)
		} else if t, broken := s.str(); broken == nil {
			m.Text, m.String = t.decoded(), true
		} else {
			err = broken
		}
		members = append(members, m)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("stored row: %w", err)
	}
	return members, nil
}
