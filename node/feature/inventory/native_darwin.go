package inventory

import (
	"context"

	"fleet/node/spec/inventoryspec"
)

func (h host) native() nativeCollectors { return mac{h, run}.collectors() }

func describePlatform(ctx context.Context, i *inventoryspec.Instance) error {
	return mac{run: run}.describe(ctx, i)
}
