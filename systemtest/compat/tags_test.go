package compat

import (
	"go/types"
	"reflect"
	"strings"
)

// A taggedKey is a key that a struct's tags give to a document.
type taggedKey struct {
	path     string // such as ".caches[].name"
	optional bool   // the encoder may leave it out, or a key above it
}

// taggedKeys lists the keys of a type at all depths; format is "json" or "yaml".
func taggedKeys(t types.Type, format string, parent taggedKey) (keys []taggedKey) {
	switch t := t.Underlying().(type) {
	case *types.Pointer:
		return taggedKeys(t.Elem(), format, parent)
	case *types.Slice:
		return taggedKeys(t.Elem(), format, taggedKey{parent.path + "[]", parent.optional})
	case *types.Struct:
		for i := range t.NumFields() {
			name, options, _ := strings.Cut(reflect.StructTag(t.Tag(i)).Get(format), ",")
			key := parent
			switch {
			case name != "" && name != "-":
				key = taggedKey{parent.path + "." + name, parent.optional || strings.Contains(options, "omit")}
				keys = append(keys, key)
			case !t.Field(i).Embedded():
				continue
			}
			keys = append(keys, taggedKeys(t.Field(i).Type(), format, key)...)
		}
	}
	return keys
}
