package rpc

// These messages transfer and replicate blobs. A blob is data, such as the output of a command, that
// is stored outside the Raft log and identified by its digest.

import (
	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// BlobHead is the stream header that identifies the blob being sent or requested.
type BlobHead struct {
	Digest fleet.Digest `msgpack:"d"`
	Size   int64        `msgpack:"s,omitempty"` // PutBlob, CopyBlob: exact number of bytes that follow
	Spare  bool         `msgpack:"f,omitempty"` // CopyBlob: store the blob only if that evicts no other
}

// ParseBlobHead decodes the head of PutBlob, CopyBlob and GetBlob.
func ParseBlobHead(head []byte) (BlobHead, error) {
	var h BlobHead
	if err := wire.Unmarshal(head, &h); err != nil {
		return h, fleet.Errorf(fleet.Invalid, "%w", err)
	}
	if h.Digest.IsZero() || h.Size < 0 || h.Size > fleet.MaxBinary {
		return h, fleet.Errorf(fleet.Invalid, "blob header has no digest or an invalid size (%d bytes, limit %d)", h.Size, fleet.MaxBinary)
	}
	return h, nil
}

// MaxDetails limits the total size of the details in one CopyDetailsRequest.
const MaxDetails = 1 << 20

// CopyDetailsRequest replicates a batch of result details to a second voter.
type CopyDetailsRequest struct {
	Details [][]byte `msgpack:"d"`
}

// Validate checks the sizes.
func (r *CopyDetailsRequest) Validate() error {
	for _, d := range r.Details {
		if err := checkSizes(size{"detail", len(d), maxDetailBytes}); err != nil {
			return err
		}
	}
	return nil
}

// MaxAskedBlobs is how many blobs one MissingBlobs asks for.
const MaxAskedBlobs = 1024

// MissingBlobs lists the blobs to check in a request, and those that the voter lacks in a response.
type MissingBlobs struct {
	Digests []fleet.Digest `msgpack:"d"`
}

// Validate checks the number of digests.
func (b *MissingBlobs) Validate() error {
	if len(b.Digests) > MaxAskedBlobs {
		return fleet.Errorf(fleet.TooLarge, "%d blobs requested, at most %d are allowed", len(b.Digests), MaxAskedBlobs)
	}
	return nil
}

// MakeHistoryRequest asks a voter to store a finished command's invocations as a blob, before
// the leader commits that they are archived.
type MakeHistoryRequest struct {
	Command fleet.CommandID `msgpack:"c"`
	Digest  fleet.Digest    `msgpack:"d"`
}

// Validate checks the ID.
func (r *MakeHistoryRequest) Validate() error {
	_, err := fleet.ParseCommandID(string(r.Command))
	return err
}
