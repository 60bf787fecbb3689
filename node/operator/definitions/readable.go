package definitions

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/definition"
)

// Readable returns the versions that this release can decode. It reports the others with
// operator.Omit, so it fails on one unless ctx collects omissions.
func Readable(ctx context.Context, typ string, all []fleet.DefinitionView) ([]fleet.DefinitionView, error) {
	readable := make([]fleet.DefinitionView, 0, len(all))
	for i := range all {
		unreadable := definition.Inspect(typ, &all[i])
		if unreadable == nil {
			readable = append(readable, all[i])
			continue
		}

		if err := operator.Omit(ctx, unreadable); err != nil {
			return nil, err
		}
	}
	return readable, nil
}

// AllReadable is All followed by Readable.
func AllReadable(ctx context.Context, api *client.Client, typ string) ([]fleet.DefinitionView, error) {
	all, err := All(ctx, api, typ)
	if err != nil {
		return nil, err
	}
	return Readable(ctx, typ, all)
}

// NoteUnreadable reports the unreadable ones among versions that the caller does not leave out.
func NoteUnreadable(ctx context.Context, typ string, all ...fleet.DefinitionView) {
	for i := range all {
		operator.NoteUnreadable(ctx, definition.Inspect(typ, &all[i]))
	}
}

// InspectAll reads all definitions of a type, and calls NoteUnreadable. It complements a listing
// that the voters decode, in which this client would not notice newer fields.
func InspectAll(ctx context.Context, api *client.Client, typ string) error {
	all, err := All(ctx, api, typ)
	if fleet.KindOf(err) == fleet.Denied {
		return nil // the listing has its own permission
	}

	NoteUnreadable(ctx, typ, all...)
	return err
}
