package sqlroute

// markNextval notes the functions whose code may call nextval, directly or through others.
func (b *schemaBuilder) markNextval() {
	marked := map[*object]bool{}
	b.schema.nextvalWords = []string{"nextval"}
	b.spread(&object{name: objectName{name: "nextval"}}, func(o *object) bool {
		if marked[o] {
			return false
		}
		marked[o], b.schema.nextvalWords = true, append(b.schema.nextvalWords, longestWord(o.name.name))
		return true
	})
}

// MayCallNextval reports whether a statement calls nextval, or runs a function or DO block that may. s may be nil.
func (s *Schema) MayCallNextval(st *Statement) bool {
	return st.Calls("nextval") || s != nil && st.Effects.Has(Opaque) && st.NamesAny(s.nextvalWords)
}
