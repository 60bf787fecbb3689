package rpc

// These messages fetch inventory, either from the host that it describes or from a voter that has
// collected it. A host signs a short report, which refers to the parts of its inventory by digest.

import (
	"errors"

	"fleet/node/fleet"
)

// MaxInventory limits the inventory bytes in one response.
const MaxInventory = 4 << 20

// maxParts limits the number of inventory parts in one request.
const maxParts = 100

// InventoryRequest asks a host for its signed inventory report, and for parts that a report
// references by digest.
type InventoryRequest struct {
	Collect  bool           `msgpack:"c,omitempty"` // collect the inventory again first
	Contents []fleet.Digest `msgpack:"d,omitempty"`
}

// Validate checks the number of requested parts.
func (r *InventoryRequest) Validate() error {
	return checkSizes(size{"contents", len(r.Contents), maxParts})
}

// InventoryResponse has the report, and the requested parts that still exist and fit. The
// caller requests any others again.
type InventoryResponse struct {
	Signed   []byte   `msgpack:"s"` // see ParseReport in node/feature/inventory
	Contents [][]byte `msgpack:"c,omitempty"`
}

// Validate checks the sizes.
func (r *InventoryResponse) Validate() error {
	all := len(r.Signed) + totalBytes(r.Contents)
	return checkSizes(size{"contents", len(r.Contents), maxParts}, size{"inventory", all, MaxInventory})
}

// InventoriesRequest asks a quorum member for other hosts' inventory: the reports after
// sequence number After (a long poll), parts by digest, or a chunk of its historical index.
type InventoriesRequest struct {
	Boot     string         `msgpack:"b,omitempty"` // Boot of the response that After came from; a mismatch restarts from the first report
	After    int64          `msgpack:"a,omitempty"`
	Contents []fleet.Digest `msgpack:"d,omitempty"`

	// Before requests the latest snapshot of the index, starting at Offset, if it covers days
	// before this one (in days since 1970).
	Before int64 `msgpack:"h,omitempty"`
	Offset int64 `msgpack:"o,omitempty"`

	// Newest requests only the sequence number of the newest report.
	Newest bool `msgpack:"n,omitempty"`
}

// Validate checks the sizes.
func (r *InventoriesRequest) Validate() error {
	return errors.Join(
		checkText("boot", r.Boot, maxShortText),
		checkSizes(size{"contents", len(r.Contents), maxParts}),
	)
}

// InventoriesResponse has as much of the requested data as fits.
type InventoriesResponse struct {
	Boot     string   `msgpack:"b"`
	Last     int64    `msgpack:"l"` // sequence number of the last report, or the request's After if there is none
	Lists    [][]byte `msgpack:"s,omitempty"`
	Contents [][]byte `msgpack:"c,omitempty"`

	Copy  int64  `msgpack:"d,omitempty"` // day of the snapshot that Piece belongs to; 0 if none has older history
	Size  int64  `msgpack:"z,omitempty"` // total size of the snapshot
	Piece []byte `msgpack:"p,omitempty"`
}

// Validate checks the sizes.
func (r *InventoriesResponse) Validate() error {
	all := len(r.Piece) + totalBytes(r.Lists) + totalBytes(r.Contents)
	return errors.Join(
		checkText("boot", r.Boot, maxShortText),
		checkSizes(size{"inventories", all, MaxInventory}),
	)
}

func totalBytes(parts [][]byte) int {
	total := 0
	for _, part := range parts {
		total += len(part)
	}
	return total
}
