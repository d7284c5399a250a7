package tables

import (
	"slices"
	"testing"
)

func TestAStepOfSomeTablesNamesThem(t *testing.T) {
	steps := map[string][]string{
		"users":   {"remove triggers", "keep rows"},
		"orders":  {"remove triggers", "keep rows"},
		"country": {"remove triggers", "delete copies"},
		"items":   {"remove triggers", "keep rows"},
		"carts":   {"remove triggers", "keep rows"},
		"log":     nil,
	}
	for _, c := range []struct{ tables, want []string }{
		{[]string{"country"}, []string{"remove triggers", "delete copies"}},
		{[]string{"users", "orders"}, []string{"remove triggers", "keep rows"}},
		{[]string{"users", "log"}, []string{"for users: remove triggers", "for users: keep rows"}},
		{
			[]string{"users", "country", "orders"},
			[]string{"remove triggers", "for users, orders: keep rows", "for country: delete copies"},
		},
		{
			[]string{"users", "country", "orders", "items", "carts"},
			[]string{"remove triggers", "for all but country: keep rows", "for country: delete copies"},
		},
	} {
		surveys := make([]Survey, len(c.tables))
		for i, name := range c.tables {
			surveys[i].Name = name
		}
		got, err := planEach(surveys, func(s Survey) (tablePlan, error) { return tablePlan{Steps: steps[s.Name]}, nil })
		if err != nil || !slices.Equal(got.Steps, c.want) {
			t.Errorf("the steps of %v are %q, %v; want %q", c.tables, got.Steps, err, c.want)
		}
	}
}
