package operator

import (
	"context"
	"slices"
	"sync"

	"fleet/node/fleet"
	"fleet/node/spec/definition"
)

// Omissions collects the objects that listings leave out because a newer release stored them.
//
// A listing omits an object only if its context has Omissions, and fails otherwise. A caller
// therefore never gets an incomplete list unless it has agreed to report the gaps.
type Omissions struct {
	mu  sync.Mutex
	all []definition.Unreadable
}

type omissionsKey struct{}

// WithOmissions returns a context in which listings continue past unreadable objects.
func WithOmissions(ctx context.Context) (context.Context, *Omissions) {
	o := new(Omissions)
	return context.WithValue(ctx, omissionsKey{}, o), o
}

// Omit records that a listing leaves out an object. If ctx has no Omissions, it returns the
// error with which the listing must fail.
func Omit(ctx context.Context, u *definition.Unreadable) error {
	if ctx.Value(omissionsKey{}) == nil {
		return u.Err()
	}

	NoteUnreadable(ctx, u)
	return nil
}

// NoteUnreadable is Omit for an answer that must not fail because of the object. It does
// nothing if u is nil.
func NoteUnreadable(ctx context.Context, u *definition.Unreadable) {
	o, collecting := ctx.Value(omissionsKey{}).(*Omissions)
	if !collecting || u == nil {
		return
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	if !slices.Contains(o.all, *u) {
		o.all = append(o.all, *u)
	}
}

// All returns the objects in the order in which they were met.
func (o *Omissions) All() []definition.Unreadable {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.all)
}

// Warnings names each object, with the remedy.
func (o *Omissions) Warnings() []fleet.Warning { return UnreadableWarnings(o.All()) }

// UnreadableWarnings names each object, with the remedy.
func UnreadableWarnings(all []definition.Unreadable) (warnings []fleet.Warning) {
	for _, u := range all {
		warnings = append(warnings, u.Warning())
	}
	return warnings
}
