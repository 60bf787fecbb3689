package inventorydb

import (
	"context"
	"slices"

	"fleet/node/document"
	"fleet/node/feature/inventory"
	"fleet/node/fleet"
	"fleet/node/spec/inventoryspec"
)

// OtherPlatform returns Windows or MacOS if a host last reported that platform, and otherwise
// nothing. It never waits for the index.
func (d *DB) OtherPlatform(node fleet.NodeID) string {
	if platform := d.heldPlatform(node); platform != document.PlatformLinux {
		return platform
	}
	return ""
}

// Platform returns the PlatformType that a host last reported, or "".
func (d *DB) Platform(ctx context.Context, node fleet.NodeID) string {
	if d.heldPlatform(node) == "" && d.exists() {
		_ = d.withOpenIndex(ctx, func() error { return nil }) // loads the reports after a restart, and logs a failure
	}
	return d.heldPlatform(node)
}

func (d *DB) heldPlatform(node fleet.NodeID) string {
	has, _ := d.held.Load(node)
	h, _ := has.(held)
	return h.platform
}

// platform reads the result of Platform from a stored report.
func (r *reports) platform(list *inventory.Signed) string {
	i := slices.IndexFunc(list.Parts, func(p inventoryspec.Part) bool { return p.Type == "AWS:InstanceInformation" })
	if i < 0 {
		return ""
	}

	packed, err := r.content(list.Parts[i].Digest)
	if err != nil {
		return ""
	}
	c, err := inventoryspec.Unpack(packed)
	column := slices.Index(c.Attributes, "PlatformType")
	if err != nil || column < 0 || len(c.Rows) == 0 {
		return ""
	}

	switch platform := c.Rows[0][column]; platform {
	case document.PlatformLinux, document.PlatformWindows, document.PlatformMacOS:
		return platform
	}
	return ""
}
