package bind

// markNextval notes the functions whose code may call nextval, directly or through others.
func (b *schemaBuilder) markNextval() {
	marked := map[*object]bool{}
	b.schema.nextvalWords = []string{"nextval"}
	b.spread(&object{name: Name{Name: "nextval"}}, func(o *object) bool {
		if marked[o] {
			return false
		}
		marked[o], b.schema.nextvalWords = true, append(b.schema.nextvalWords, longestWord(o.name.Name))
		return true
	})
}

// LeadsToNextval reports whether a statement names a function, or has a DO block, that may call nextval.
func (s *Schema) LeadsToNextval(st *Names) bool { return st.Any(s.nextvalWords) }
