//go:build !windows && !darwin

package inventory

import (
	"context"

	"fleet/node/spec/inventoryspec"
)

func (host) native() nativeCollectors { return nil }

func describePlatform(context.Context, *inventoryspec.Instance) error { return nil }
