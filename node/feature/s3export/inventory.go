package s3export

import (
	"context"
	"io"

	"fleet/node/system/outbound"
)

// Inventory stores one object of the inventory's copy.
func (u *Uploader) Inventory(ctx context.Context, key string, lines []byte) error {
	write := func(w io.Writer) error {
		_, err := w.Write(lines)
		return err
	}
	return u.bucket.Put(ctx, outbound.S3Object{Key: key, ContentType: "application/x-ndjson", Write: write})
}
