package apicheck

// apidiff compares one package at a time, and knows a type of another package only by its name. It
// would miss a change in such a type, and report one that moves and leaves an alias. Within a single
// package it gets both right, so this file copies all that a program can reach into one package.

import (
	"go/token"
	"go/types"
	"slices"
	"strings"
)

// exportedMark starts the merged name of an exported declaration, such as "Ξnode/fleet.Node".
// apidiff looks only at names that start with a capital letter.
const exportedMark = "Ξ"

// A qualifiedName is where a declaration is in its own tree.
type qualifiedName struct{ path, identifier string }

// A surface is a set of declarations, with all the types that they expose.
type surface struct {
	merged *types.Package
	names  []qualifiedName // of the exported declarations in merged
	copies map[types.Type]types.Type
}

func newSurface() *surface {
	return &surface{merged: types.NewPackage(module, module), copies: map[types.Type]types.Type{}}
}

// packagePaths returns the packages from which the declarations come.
func (s *surface) packagePaths() (paths []string) {
	for _, name := range s.names {
		paths = append(paths, name.path)
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

func (s *surface) addPackage(p *types.Package) {
	for _, name := range p.Scope().Names() {
		if token.IsExported(name) {
			s.add(p.Scope().Lookup(name))
		}
	}
}

// add copies a declaration. It does nothing for nil.
func (s *surface) add(o types.Object) {
	switch o := o.(type) {
	case *types.Const:
		s.declare(o, types.NewConst(token.NoPos, s.merged, mergedName(o), s.copyType(o.Type()), o.Val()))
	case *types.Var:
		s.declare(o, s.newVar(mergedName(o), s.copyType(o.Type())))
	case *types.Func:
		s.declare(o, types.NewFunc(token.NoPos, s.merged, mergedName(o), s.copySignature(o.Signature(), nil)))
	case *types.TypeName:
		s.copyType(o.Type()) // which declares it
	}
}

// declare makes the copy of a declaration visible to apidiff, if a program can name the original.
func (s *surface) declare(original, copied types.Object) {
	if !copied.Exported() {
		return
	}
	if duplicate := s.merged.Scope().Insert(copied); duplicate == nil {
		s.names = append(s.names, qualifiedName{original.Pkg().Path(), original.Name()})
	}
}

func mergedName(o types.Object) string {
	name := strings.TrimPrefix(o.Pkg().Path(), module+"/") + "." + o.Name()
	if o.Exported() && inModule(o) && !isInternal(o.Pkg().Path()) {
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
	if inModule(t.Obj()) && t.TypeArgs().Len() == 0 {
		s.declare(t.Obj(), types.NewTypeName(token.NoPos, s.merged, mergedName(t.Obj()), copied))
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

	copied := types.NewNamed(types.NewTypeName(token.NoPos, s.merged, mergedName(t.Obj()), nil), nil, nil)
	s.copies[t] = copied // before its parts, which can refer to it
	s.declare(t.Obj(), copied.Obj())

	copied.SetTypeParams(s.copyTypeParams(t.TypeParams()))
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
