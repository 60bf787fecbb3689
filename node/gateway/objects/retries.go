package objects

import (
	"fleet/node/fleet"
	"fleet/node/gateway/call"
	"fleet/node/gateway/shapes"
)

// writeAnnotation identifies the request that stored a definition's version. It lets a gateway
// that has no memory of the first attempt recognize a retry.
const writeAnnotation = "Write"

type write struct {
	Request string // digest of the request ID
	Version uint32
}

// MarkWrite records that this request stores the version after ch.Expect, and in which region.
func MarkWrite(c *call.Call, ch *Change) {
	ch.Annotate(writeAnnotation, write{shapes.ShortDigest(c.RequestID), ch.Expect + 1})
	ch.Annotate(regionAnnotation, c.Region)
}

// EarlierWrite returns the version that an earlier attempt at this request stored, or 0.
func EarlierWrite(c *call.Call, newest *fleet.DefinitionView) uint32 {
	if w := Annotation[write](newest, writeAnnotation); w.Request == shapes.ShortDigest(c.RequestID) {
		return w.Version
	}
	return 0
}
