package definitions

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/fleet"
)

// NewestContent returns the content that a put would replace, or nil. It also returns nil if the
// voters reject the read, because Owned.Put then fails with a better explanation.
func NewestContent(ctx context.Context, api *client.Client, typ, name string) ([]byte, error) {
	newest, err := Newest(ctx, api, typ, true, name)
	if kind := fleet.KindOf(err); kind == fleet.Denied || kind == fleet.Invalid {
		return nil, nil
	}
	version := newest[name]
	return version.Bytes(), err
}
