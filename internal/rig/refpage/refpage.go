package refpage

import (
	"cmp"
	"flag"
	"os"
	"reflect"
	"strings"
	"testing"
)

const marker = "<!-- Generated from the code by `make docs`. Do not edit below this line. -->\n"

var update = flag.Bool("update", false, "rewrite the generated pages of docs/reference")

// Check fails unless the page at path has exactly the text want after its marker. With -update it writes that text.
func Check(t *testing.T, path, want string) {
	t.Helper()
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	introduction, got, found := strings.Cut(string(page), marker)
	switch {
	case !found:
		t.Fatalf("%s lacks the line %s", path, marker)
	case *update:
		if err := os.WriteFile(path, []byte(introduction+marker+want), 0o644); err != nil {
			t.Fatal(err)
		}
	case got != want:
		t.Errorf("%s differs from the code: run `make docs`", path)
	}
}

// Row returns one line of a Markdown table.
func Row(cells ...string) string {
	line := "|"
	for _, cell := range cells {
		line += " " + strings.ReplaceAll(cell, "|", `\|`) + " |"
	}
	return line + "\n"
}

// Fields lists the JSON fields of T, with those of nested objects in parentheses. T must not be recursive.
func Fields[T any]() string { return fields(reflect.TypeFor[T]()) }

func fields(t reflect.Type) string {
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return fields(t.Elem())
	case reflect.Struct:
		var names []string
		for f := range t.Fields() {
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			switch {
			case f.Anonymous && name == "":
				names = append(names, fields(f.Type))
			case f.IsExported() && name != "-":
				name = "`" + cmp.Or(name, f.Name) + "`"
				if nested := fields(f.Type); nested != "" {
					name += " (" + nested + ")"
				}
				names = append(names, name)
			}
		}
		return strings.Join(names, ", ")
	}
	return ""
}
