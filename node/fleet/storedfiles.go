package fleet

// Definition types for package snapshots and bundles.
const (
	SnapshotType        = "Snapshot"
	SnapshotLabelType   = "SnapshotLabel"
	SnapshotDefaultType = "SnapshotDefault"
	BundleSignerType    = "BundleSigner"
)

// PackageType is the definition type of a software package, as in SSM Distributor.
const PackageType = "Package"

// FileSet is the part of a definition that names stored files.
type FileSet struct {
	Manifest string   `json:"Manifest"`         // SHA-256 of the list of files
	Stores   []NodeID `json:"Stores,omitempty"` // the hosts that keep them; the voters if empty
}

// DescribeStoresRequest asks for the copies of the stored files of one definition type.
type DescribeStoresRequest struct {
	Type  string   `json:"Type"`
	Hosts []NodeID `json:"Hosts,omitempty"` // more hosts to report the free space of; the voters are always included
}

// DescribeStoresResult is what the store hosts report.
type DescribeStoresResult struct {
	Stores []StoreView `json:"Stores"`
}

// StoreView is the state of one store host.
type StoreView struct {
	InstanceId NodeID `json:"InstanceId"`
	Name       string `json:"Name"`
	Voter      bool   `json:"Voter,omitempty"`
	Error      string `json:"Error,omitempty"` // why the host's state is unknown
	Spare      int64  `json:"Spare"`           // bytes that it can still store

	// Missing counts the files that the host lacks, by the name of each definition that it stores.
	// The count is UnknownFiles if the host has not checked them.
	Missing map[string]int `json:"Missing"`
}

// UnknownFiles is a value of StoreView.Missing.
const UnknownFiles = -1

// GetManifestRequest asks for the list of a definition's stored files.
type GetManifestRequest struct {
	Type string `json:"Type"`
	Name string `json:"Name"`
}

// CheckOnVoters validates a set of a type that only the voters store.
func (s FileSet) CheckOnVoters() error {
	if digest, err := ParseDigest(s.Manifest); err != nil || digest.IsZero() || len(s.Stores) > 0 {
		return Errorf(Invalid, "invalid Manifest %.80q: expected a SHA-256, and no Stores", s.Manifest)
	}
	return nil
}
