// Package ops declares every operation of the API once: its name, its request and
// result types, what a caller needs for it, and its quota. Clients call these values and
// node/api serves them, so that a wrong name or type does not compile.
package ops

import (
	"context"

	"fleet/node/spec/definition"
)

// Class is the kind of authorization that an operation requires.
type Class uint8

// The zero value is not a valid class, so an operation without one is always denied.
const (
	Signed  Class = iota + 1 // requires a signature over the exact request body
	Read                     // requires an authenticated operator connection
	Guarded                  // a sensitive read that must be granted by name
	Local                    // local socket only, protected by its file permissions
	Content                  // requires an authenticated connection and the permission; commits nothing
)

var classNames = map[Class]string{Signed: "signed", Read: "read", Guarded: "guarded", Local: "local", Content: "content"}

// Granted reports whether operations of this class must be granted explicitly.
func (c Class) Granted() bool { return c == Signed || c == Guarded }

// String returns the name of the class in lower case.
func (c Class) String() string { return classNames[c] }

// Everything is the permission that includes all others.
const Everything = "*"

// Operation is one row of the table.
type Operation struct {
	Name  string
	Class Class

	// Permission is the permission required for a signed or guarded operation. For a read, it is
	// the name by which policies restrict it.
	Permission string

	Quota Quota
}

// All lists every operation.
var All = defineOperations()

func defineOperations() (all []Operation) {
	for _, t := range definition.Types {
		op := Operation{Name: t.Operation(), Class: Signed, Permission: t.Operation(), Quota: changes}
		if t.AdminOnly {
			op.Permission = Everything
		}
		all = append(all, op)
	}
	return all
}

// add registers an operation in All.
func add(name string, class Class, permission string, quota Quota) Operation {
	op := Operation{Name: name, Class: class, Permission: permission, Quota: quota}
	All = append(All, op)
	return op
}

// Lookup finds an operation by its exact name.
func Lookup(name string) (Operation, bool) {
	for _, op := range All {
		if op.Name == name {
			return op, true
		}
	}
	return Operation{}, false
}

// An Op is an operation with one result.
type Op[Req, Result any] struct{ Operation }

// A Stream is an operation whose response is a stream. The client has a method for each.
type Stream[Req any] struct{ Operation }

func signed[Req, Result any](name string) Op[Req, Result] {
	return Op[Req, Result]{add(name, Signed, name, changes)}
}

// Client is implemented by node/api/client.
type Client interface {
	Call(ctx context.Context, operation string, req, result any) error
	CallStale(ctx context.Context, operation string, req, result any) error
}

// Call makes one request. A nil result is discarded.
func (op Op[Req, Result]) Call(ctx context.Context, c Client, req Req, result *Result) error {
	return c.Call(ctx, op.Name, req, orNil(result, result == nil))
}

// CallStale is like Call, for a read that may return stale data.
func (op Op[Req, Result]) CallStale(ctx context.Context, c Client, req Req, result *Result) error {
	return c.CallStale(ctx, op.Name, req, orNil(result, result == nil))
}

// orNil avoids an interface that holds a nil pointer, which the client would not recognize as nil.
func orNil(pointer any, isNil bool) any {
	if isNil {
		return nil
	}
	return pointer
}
