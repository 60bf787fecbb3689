//go:build !linux

package inventory

import "fleet/node/spec/inventoryspec"

func (h host) measure(*inventoryspec.Mount) {}
