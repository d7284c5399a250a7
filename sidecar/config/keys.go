package config

import "reflect"

// fileKey is one key of a mapping in the file, with the index path of the field that holds its value.
type fileKey struct {
	name  string
	index []int
}

// keysOf returns the keys of a struct's mapping, in the order of its fields. The fields of its sections that have the
// tag top are among them.
func keysOf(t reflect.Type) []fileKey {
	var keys []fileKey
	for field := range t.Fields() {
		name := field.Tag.Get("yaml")
		if name == "" {
			continue
		}
		keys = append(keys, fileKey{name, field.Index})
		if field.Type.Kind() != reflect.Struct {
			continue
		}
		for inner := range field.Type.Fields() {
			if name := inner.Tag.Get("top"); name != "" {
				keys = append(keys, fileKey{name, []int{field.Index[0], inner.Index[0]}})
			}
		}
	}
	return keys
}
