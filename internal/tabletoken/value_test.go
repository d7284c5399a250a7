package tabletoken

import (
	"reflect"
	"testing"
)

// The IDs are a stored format: the triggers have them, and outboxes and the log.
func TestTheIDsOfAKeyedTable(t *testing.T) {
	table := Of("public.posts")
	column := table.Column("author")
	value := column.Of([]byte("1"))
	if got, want := [3]ID{table, table.Bulk(), value}, ([3]ID{"c6fcf4ae4927dcfa", "********=kszVH**", "6b86b273=kszVHY2"}); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if value.Bulk() != table.Bulk() || value.ColumnOfValue() != column {
		t.Errorf("%s does not lead back to its table and its column", value)
	}
	if reader, writer := column.Key(nil, []byte("1")), value.Key(); !reflect.DeepEqual(reader, writer) {
		t.Errorf("a reader has the key %+v, and a writer %+v", reader, writer)
	}
	for id, want := range map[ID]bool{Catalog: true, table: true, table.Bulk(): true, value: false} {
		if HasCopies(new(id.Key())) != want {
			t.Errorf("%s has copies: want %v", id, want)
		}
	}
}
