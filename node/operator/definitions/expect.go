package definitions

import (
	"context"

	"fleet/node/fleet"
)

type expectedKey struct{ typ, name string }

// Expect returns a context in which storing a definition fails unless version is its newest. It is for
// content that was derived from that version, and would undo a later one.
func Expect(ctx context.Context, typ, name string, version uint32) context.Context {
	return context.WithValue(ctx, expectedKey{typ, name}, version)
}

func checkExpected(ctx context.Context, typ, name string, newest uint32) error {
	if expected, ok := ctx.Value(expectedKey{typ, name}).(uint32); ok && expected != newest {
		return fleet.Errorf(fleet.Conflict, "someone else has just changed %s %s; nothing was stored", TypeName(typ), name).
			WithHint("check the change, and repeat the command")
	}
	return nil
}
