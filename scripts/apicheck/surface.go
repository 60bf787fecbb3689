package apicheck

// apidiff compares one package at a time, and knows a type of another package only by its name. It
// would report a type that moves and leaves an alias. Within a single package it gets that right, so
// this file copies the whole library into one package.

import (
	"go/token"
	"go/types"
	"slices"
	"strings"
)

// exportedMark starts the merged name of an exported declaration, such as "Ξnode/fleet.Node".
// apidiff looks only at names that start with a capital letter.
const exportedMark = "Ξ"

// A surface is the declarations of a library.
type surface struct {
	merged  *types.Package
	library []*types.Package
	adopted map[*types.Named]bool // the types of other packages that count as the library's
	copies  map[types.Type]types.Type
}

func newSurface(library []*types.Package) *surface {
	s := &surface{
		merged:  types.NewPackage(module, module),
		library: library,
		adopted: map[*types.Named]bool{},
		copies:  map[types.Type]types.Type{},
	}

	var exported []types.Object
	for _, p := range library {
		for _, name := range p.Scope().Names() {
			if token.IsExported(name) {
				exported = append(exported, p.Scope().Lookup(name))
			}
		}
	}

	for _, o := range exported {
		if _, isType := o.(*types.TypeName); isType {
			s.adopt(o.Type())
		}
	}
	for _, o := range exported {
		s.add(o)
	}
	return s
}

// adopt marks a type that the library names, perhaps by an alias, and the types that it embeds. To a
// program, their fields and methods are the library's.
func (s *surface) adopt(t types.Type) {
	if pointer, isPointer := types.Unalias(t).(*types.Pointer); isPointer {
		t = pointer.Elem()
	}
	named, isNamed := types.Unalias(t).(*types.Named)
	if !isNamed || s.adopted[named.Origin()] {
		return
	}
	s.adopted[named.Origin()] = true

	if fields, isStruct := named.Underlying().(*types.Struct); isStruct {
		for f := range fields.Fields() {
			if f.Embedded() {
				s.adopt(f.Type())
			}
		}
	}
}

func (s *surface) inLibrary(o types.Object) bool { return slices.Contains(s.library, o.Pkg()) }

// add copies a declaration.
func (s *surface) add(o types.Object) {
	switch o := o.(type) {
	case *types.Const:
		s.declare(types.NewConst(token.NoPos, s.merged, s.mergedName(o), s.copyType(o.Type()), o.Val()))
	case *types.Var:
		s.declare(s.newVar(s.mergedName(o), s.copyType(o.Type())))
	case *types.Func:
		s.declare(types.NewFunc(token.NoPos, s.merged, s.mergedName(o), s.copySignature(o.Signature(), nil)))
	case *types.TypeName:
		s.copyType(o.Type()) // which declares it
	}
}

// declare makes the copy of a declaration visible to apidiff, if the library exports the original.
func (s *surface) declare(copied types.Object) {
	if copied.Exported() {
		s.merged.Scope().Insert(copied)
	}
}

func (s *surface) mergedName(o types.Object) string {
	name := strings.TrimPrefix(o.Pkg().Path(), module+"/") + "." + o.Name()
	if o.Exported() && s.inLibrary(o) {
		return exportedMark + name
	}
	return name
}

func inModule(o types.Object) bool {
	return o.Pkg() != nil && strings.HasPrefix(o.Pkg().Path(), module+"/")
}

func (s *surface) copyType(t types.Type) types.Type {
	if known := s.copies[t]; known != nil {
		return known
	}

	switch t := t.(type) {
	case *types.Alias:
		return s.copyAlias(t)
	case *types.Named:
		return s.copyNamed(t)
	case *types.TypeParam:
		copied := types.NewTypeParam(types.NewTypeName(token.NoPos, s.merged, t.Obj().Name(), nil), nil)
		s.copies[t] = copied // before its constraint, which can refer to it
		copied.SetConstraint(s.copyType(t.Constraint()))
		return copied
	case *types.Struct:
		return s.copyStruct(t)
	case *types.Interface:
		var methods []*types.Func
		for m := range t.Methods() {
			methods = append(methods, s.copyMethod(m, nil))
		}
		return types.NewInterfaceType(methods, nil).Complete()
	case *types.Signature:
		return s.copySignature(t, nil)
	case *types.Pointer:
		return types.NewPointer(s.copyType(t.Elem()))
	case *types.Slice:
		return types.NewSlice(s.copyType(t.Elem()))
	case *types.Array:
		return types.NewArray(s.copyType(t.Elem()), t.Len())
	case *types.Map:
		return types.NewMap(s.copyType(t.Key()), s.copyType(t.Elem()))
	case *types.Chan:
		return types.NewChan(t.Dir(), s.copyType(t.Elem()))
	}
	return t // a basic type
}

// copyAlias returns the type that an alias stands for.
func (s *surface) copyAlias(t *types.Alias) types.Type {
	target := types.Unalias(t)

	// A generic type that moves leaves "type T[X any] = other.T[X]".
	uninstantiated := t.TypeParams().Len() > 0 && t.TypeArgs().Len() == 0
	if named, isNamed := target.(*types.Named); isNamed && uninstantiated {
		target = named.Origin()
	}

	copied := s.copyType(target)
	if s.inLibrary(t.Obj()) && t.TypeArgs().Len() == 0 {
		s.declare(types.NewTypeName(token.NoPos, s.merged, s.mergedName(t.Obj()), copied))
	}
	return copied
}

func (s *surface) copyNamed(t *types.Named) types.Type {
	if t.Origin() != t {
		return s.copyInstance(t)
	}

	// A type of another module stays as it is, unless it is generic: apidiff would then ignore its
	// arguments, as in iter.Seq[fleet.Node].
	if !inModule(t.Obj()) && t.TypeParams().Len() == 0 {
		return t
	}

	copied := types.NewNamed(types.NewTypeName(token.NoPos, s.merged, s.mergedName(t.Obj()), nil), nil, nil)
	s.copies[t] = copied // before its parts, which can refer to it
	s.declare(copied.Obj())

	copied.SetTypeParams(s.copyTypeParams(t.TypeParams()))

	// Of a type outside the library, only the identity is kept. apidiff does not see its name, and only
	// checks that the type which replaces it is the same everywhere.
	if inModule(t.Obj()) && !s.inLibrary(t.Obj()) && !s.adopted[t] {
		copied.SetUnderlying(types.NewStruct(nil, nil))
		return copied
	}

	copied.SetUnderlying(s.copyType(t.Underlying()))
	for m := range t.Methods() {
		copied.AddMethod(s.copyMethod(m, m.Signature().Recv()))
	}
	return copied
}

func (s *surface) copyInstance(t *types.Named) types.Type {
	var arguments []types.Type
	for argument := range t.TypeArgs().Types() {
		arguments = append(arguments, s.copyType(argument))
	}

	const validate = false
	instance, _ := types.Instantiate(nil, s.copyType(t.Origin()), arguments, validate) // only validation returns an error
	return instance
}

func (s *surface) copyTypeParams(list *types.TypeParamList) (copied []*types.TypeParam) {
	for p := range list.TypeParams() {
		copied = append(copied, s.copyType(p).(*types.TypeParam))
	}
	return copied
}

// copyStruct does not expose the types of unexported fields. They only decide whether the struct is comparable.
func (s *surface) copyStruct(t *types.Struct) types.Type {
	var fields []*types.Var
	for f := range t.Fields() {
		var typ types.Type
		switch {
		case f.Exported() || f.Embedded():
			typ = s.copyType(f.Type())
		case types.Comparable(f.Type()):
			typ = types.Typ[types.Int]
		default:
			typ = types.NewSlice(types.Typ[types.Int])
		}
		fields = append(fields, types.NewField(token.NoPos, s.merged, f.Name(), typ, f.Embedded()))
	}
	return types.NewStruct(fields, nil)
}

// copyMethod does not expose the signature of an unexported method. receiver is nil in an interface.
func (s *surface) copyMethod(m *types.Func, receiver *types.Var) *types.Func {
	if receiver != nil {
		receiver = s.newVar("", s.copyType(receiver.Type()))
	}
	if !m.Exported() {
		return types.NewFunc(token.NoPos, s.merged, m.Name(), types.NewSignatureType(receiver, nil, nil, nil, nil, false))
	}
	return types.NewFunc(token.NoPos, s.merged, m.Name(), s.copySignature(m.Signature(), receiver))
}

func (s *surface) copySignature(t *types.Signature, receiver *types.Var) *types.Signature {
	var ofReceiver []*types.TypeParam
	if receiver != nil {
		ofReceiver = s.copyTypeParams(t.RecvTypeParams())
	}
	own := s.copyTypeParams(t.TypeParams())
	return types.NewSignatureType(receiver, ofReceiver, own, s.copyTuple(t.Params()), s.copyTuple(t.Results()), t.Variadic())
}

func (s *surface) copyTuple(t *types.Tuple) *types.Tuple {
	var all []*types.Var
	for v := range t.Variables() {
		all = append(all, s.newVar("", s.copyType(v.Type())))
	}
	return types.NewTuple(all...)
}

func (s *surface) newVar(name string, t types.Type) *types.Var {
	return types.NewVar(token.NoPos, s.merged, name, t)
}
