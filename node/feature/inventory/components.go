package inventory

import (
	"context"

	"fleet/node/spec/inventoryspec"
)

// ThisInstance describes the operating system of this host, even if it keeps no inventory.
func ThisInstance(ctx context.Context) (inventoryspec.Instance, error) {
	i := host{root: "/"}.instance()
	err := describePlatform(ctx, &i)
	return i, err
}
