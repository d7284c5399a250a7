package compat

import (
	"fmt"
	"go/types"
	"reflect"
	"slices"
	"strings"
)

// apiDiff compares the exported names of two versions of a module. It is not golang.org/x/exp/apidiff, because that
// rejects a type that has moved to another package and left an alias, and does not look at JSON tags.
type apiDiff struct {
	before, after packages
	// successors maps each named type of the module to the type that stands for it now. Unexported and internal types
	// are in it too when an exported name exposes them: callers use their fields and methods.
	successors map[*types.TypeName]types.Type
	faults     []string
}

// incompatibilities lists what breaks code that was written against before; each line begins with the name concerned.
// Values of constants are not compared: some are meant to change, such as the version of a schema.
func incompatibilities(before, after packages) []string {
	d := &apiDiff{before: before, after: after, successors: map[*types.TypeName]types.Type{}}
	for path, p := range before {
		for _, name := range p.Scope().Names() {
			if old := p.Scope().Lookup(name); old.Exported() {
				d.object(path+"."+name, old, after.lookup(path, name))
			}
		}
	}
	slices.Sort(d.faults)
	return d.faults
}

func (d *apiDiff) fault(name, format string, args ...any) {
	d.faults = append(d.faults, name+": "+fmt.Sprintf(format, args...))
}

func (d *apiDiff) object(name string, old, now types.Object) {
	_, wasFunc := old.(*types.Func)
	_, isVar := now.(*types.Var)
	forwards := wasFunc && isVar // var F = other.F
	switch {
	case now == nil:
		d.fault(name, "is gone")
	case reflect.TypeOf(old) != reflect.TypeOf(now) && !forwards:
		d.fault(name, "was %v, is %v", old, now)
	default:
		d.wantSame(name, old.Type(), now.Type())
	}
}

func (d *apiDiff) wantSame(name string, old, now types.Type) {
	if !d.same(old, now) {
		d.fault(name, "had type %v, has %v", old, now)
	}
}

// same is types.Identical across the two versions.
func (d *apiDiff) same(old, now types.Type) bool {
	now = types.Unalias(now)
	switch old := types.Unalias(old).(type) {
	case *types.Named:
		now, ok := now.(*types.Named)
		if !ok || !d.succeeds(old.Origin(), now.Origin()) {
			return false
		}
		return old.TypeArgs().Len() == 0 || // the alias of a generic type has arguments, the type itself has none
			slices.EqualFunc(slices.Collect(old.TypeArgs().Types()), slices.Collect(now.TypeArgs().Types()), d.same)
	case *types.TypeParam:
		now, ok := now.(*types.TypeParam)
		return ok && old.Index() == now.Index()
	case *types.Pointer:
		now, ok := now.(*types.Pointer)
		return ok && d.same(old.Elem(), now.Elem())
	case *types.Slice:
		now, ok := now.(*types.Slice)
		return ok && d.same(old.Elem(), now.Elem())
	case *types.Array:
		now, ok := now.(*types.Array)
		return ok && old.Len() == now.Len() && d.same(old.Elem(), now.Elem())
	case *types.Map:
		now, ok := now.(*types.Map)
		return ok && d.same(old.Key(), now.Key()) && d.same(old.Elem(), now.Elem())
	case *types.Chan:
		now, ok := now.(*types.Chan)
		return ok && old.Dir() == now.Dir() && d.same(old.Elem(), now.Elem())
	case *types.Signature:
		now, ok := now.(*types.Signature)
		return ok && old.Variadic() == now.Variadic() && d.sameTypeParams(old.TypeParams(), now.TypeParams()) &&
			d.sameTuple(old.Params(), now.Params()) && d.sameTuple(old.Results(), now.Results())
	case *types.Struct:
		now, ok := now.(*types.Struct)
		return ok && d.sameStruct(old, now)
	case *types.Interface:
		now, ok := now.(*types.Interface)
		return ok && d.sameInterface(old, now)
	default:
		return types.Identical(old, now) // basic types and unions of them are shared by both versions
	}
}

func (d *apiDiff) sameTuple(old, now *types.Tuple) bool {
	return slices.EqualFunc(slices.Collect(old.Variables()), slices.Collect(now.Variables()),
		func(a, b *types.Var) bool { return d.same(a.Type(), b.Type()) })
}

func (d *apiDiff) sameTypeParams(old, now *types.TypeParamList) bool {
	return slices.EqualFunc(slices.Collect(old.TypeParams()), slices.Collect(now.TypeParams()),
		func(a, b *types.TypeParam) bool {
			return d.same(a.Constraint().Underlying(), b.Constraint().Underlying())
		})
}

// sameStruct is for a struct without a name, which a caller has to spell out.
func (d *apiDiff) sameStruct(old, now *types.Struct) bool {
	if old.NumFields() != now.NumFields() {
		return false
	}
	for i := range old.NumFields() {
		a, b := old.Field(i), now.Field(i)
		if a.Name() != b.Name() || old.Tag(i) != now.Tag(i) || !d.same(a.Type(), b.Type()) {
			return false
		}
	}
	return true
}

// sameInterface allows no change: a lost method breaks callers, and a gained one breaks implementations.
// An embedded interface of a library counts by its name, as every type of a library does.
func (d *apiDiff) sameInterface(old, now *types.Interface) bool {
	if !old.IsMethodSet() || !now.IsMethodSet() { // a constraint
		return slices.EqualFunc(slices.Collect(old.EmbeddedTypes()), slices.Collect(now.EmbeddedTypes()), d.same) &&
			old.NumMethods() == now.NumMethods()
	}
	had := slices.Collect(old.Methods())
	has := slices.Collect(now.Methods())
	if slices.Equal(d.librariesIn(old), d.librariesIn(now)) {
		isOfLibrary := func(method *types.Func) bool { return !d.inModule(method.Pkg()) }
		had = slices.DeleteFunc(had, isOfLibrary)
		has = slices.DeleteFunc(has, isOfLibrary)
	}
	return slices.EqualFunc(had, has,
		func(a, b *types.Func) bool { return a.Name() == b.Name() && d.same(a.Type(), b.Type()) })
}

// librariesIn names the interfaces of other modules that i embeds, at any depth.
func (d *apiDiff) librariesIn(i *types.Interface) (names []string) {
	for embedded := range i.EmbeddedTypes() {
		if named, ok := types.Unalias(embedded).(*types.Named); ok && !d.inModule(named.Obj().Pkg()) {
			names = append(names, named.String())
		} else if inner, ok := embedded.Underlying().(*types.Interface); ok {
			names = append(names, d.librariesIn(inner)...)
		}
	}
	return names
}

// succeeds reports whether now stands for old. It compares their members when it meets the two for the first time.
func (d *apiDiff) succeeds(old, now *types.Named) bool {
	name := old.Obj()
	if !d.inModule(name.Pkg()) {
		return old.String() == now.String()
	}
	if successor, met := d.successors[name]; met {
		return successor == now
	}
	if name.Exported() && d.before[name.Pkg().Path()] != nil {
		declared := d.after.lookup(name.Pkg().Path(), name.Name())
		if declared == nil {
			return false
		}
		if target, ok := types.Unalias(declared.Type()).(*types.Named); !ok || target.Origin() != now {
			return false
		}
	}
	d.successors[name] = now
	d.members(name.Pkg().Path()+"."+name.Name(), old, now)
	return true
}

func (d *apiDiff) inModule(p *types.Package) bool {
	return p != nil && (p.Path() == "ringside" || strings.HasPrefix(p.Path(), "ringside/"))
}

func (d *apiDiff) members(name string, old, now *types.Named) {
	if !d.sameTypeParams(old.TypeParams(), now.TypeParams()) {
		d.fault(name, "has other type parameters")
	}
	if types.Comparable(old) && !types.Comparable(now) {
		d.fault(name, "is no longer comparable")
	}
	_, wasStruct := old.Underlying().(*types.Struct)
	if _, isStruct := now.Underlying().(*types.Struct); wasStruct && isStruct {
		d.fields(name, old, now)
	} else {
		d.wantSame(name, old.Underlying(), now.Underlying())
	}
	ofValue := types.NewMethodSet(old)
	for method := range types.NewMethodSet(types.NewPointer(old)).Methods() {
		if !method.Obj().Exported() {
			continue
		}
		var receiver types.Type = now
		called := method.Obj().Name()
		if ofValue.Lookup(nil, called) == nil {
			receiver = types.NewPointer(now)
		}
		if found := types.NewMethodSet(receiver).Lookup(nil, called); found == nil {
			d.fault(name+"."+called, "is no method of %v", receiver)
		} else {
			d.wantSame(name+"."+called, method.Type(), found.Type())
		}
	}
}

func (d *apiDiff) fields(name string, old, now types.Type) {
	present := exportedFields(now, nil)
	for called, was := range exportedFields(old, nil) {
		is, there := present[called]
		switch {
		case !there:
			d.fault(name+"."+called, "is gone")
		case is.promoted && !was.promoted:
			d.fault(name+"."+called, "has moved into an embedded struct, so a composite literal cannot name it")
		case is.json != was.json:
			d.fault(name+"."+called, "had the JSON tag %q, has %q", was.json, is.json)
		default:
			d.wantSame(name+"."+called, was.typ, is.typ)
		}
	}
}

type field struct {
	typ      types.Type
	json     string
	promoted bool
}

// exportedFields returns the fields that a selector reaches. outer are the structs that embed t; they end a cycle.
func exportedFields(t types.Type, outer []*types.Struct) map[string]field {
	if pointer, ok := t.Underlying().(*types.Pointer); ok {
		t = pointer.Elem()
	}
	s, ok := t.Underlying().(*types.Struct)
	if !ok || slices.Contains(outer, s) {
		return nil
	}
	fields := map[string]field{}
	for f := range s.Fields() {
		if !f.Embedded() {
			continue
		}
		for name, inner := range exportedFields(f.Type(), append(outer, s)) {
			inner.promoted = true
			fields[name] = inner
		}
	}
	for i := range s.NumFields() {
		if f := s.Field(i); f.Exported() {
			fields[f.Name()] = field{typ: f.Type(), json: reflect.StructTag(s.Tag(i)).Get("json")}
		}
	}
	return fields
}
