package folder

import (
	"strconv"

	"fleet/node/fleet"
	"fleet/node/spec/snapshot"
)

// Snapshots, their labels and the signers of bundles have the keys of their types in package snapshot.
//
//	kind: snapshot-label
//	Snapshot: dec
const (
	kindSnapshot        = "snapshot"
	kindSnapshotLabel   = "snapshot-label"
	kindSnapshotDefault = "snapshot-default"
	kindBundleSigner    = "bundle-signer"
)

// ParseSnapshot reads a snapshot file, and returns its stored form.
func ParseSnapshot(content []byte) ([]byte, error) {
	var s snapshot.Snapshot
	var stores []string
	err := parseKind(content, kindSnapshot, fieldTable{
		{"Manifest", parseInto(&s.Manifest, stringOf)},
		{"Stores", parseInto(&stores, namesOf)},
		{"Created", parseInto(&s.Created, stringOf)},
		{"Size", parseInto(&s.Size, sizeOf)},
		{"MaxAgeDays", parseInto(&s.MaxAgeDays, countOf)},
		{"Skip", parseInto(&s.Skip, textsOf)},
		{"Origin", parseInto(&s.Origin, stringOf)},
		{"kind", ignored},
		{"Name", ignored},
	}.read)
	for _, id := range stores {
		s.Stores = append(s.Stores, fleet.NodeID(id))
	}
	return snapshot.Encode(&s), err
}

func sizeOf(key string, v *value) (int64, error) {
	n, err := strconv.ParseInt(textOf(v), 10, 64)
	if err != nil {
		return 0, v.Errorf("invalid %s %.40q: expected a number of bytes", key, textOf(v))
	}
	return n, nil
}

// FormatSnapshot returns the stored form of a snapshot as a file.
func FormatSnapshot(stored []byte) ([]byte, error) {
	s, err := snapshot.Parse(stored)
	return toYAML(struct {
		Kind string `json:"kind"`
		*snapshot.Snapshot
	}{kindSnapshot, s}), err
}

// ParseSnapshotLabel reads the file of a snapshot label, and returns its stored form.
func ParseSnapshotLabel(content []byte) ([]byte, error) {
	return parseSnapshotReference(content, kindSnapshotLabel)
}

// ParseSnapshotDefault reads the file of the fleet's default snapshot, and returns its stored form.
func ParseSnapshotDefault(content []byte) ([]byte, error) {
	return parseSnapshotReference(content, kindSnapshotDefault)
}

func parseSnapshotReference(content []byte, kind string) ([]byte, error) {
	var l snapshot.Label
	fields := fieldTable{{"Snapshot", parseInto(&l.Snapshot, stringOf)}, {"kind", ignored}, {"Name", ignored}}
	err := parseKind(content, kind, fields.read)
	return snapshot.Encode(&l), err
}

// FormatSnapshotLabel returns the stored form of a snapshot label as a file.
func FormatSnapshotLabel(stored []byte) ([]byte, error) {
	return formatSnapshotReference(stored, kindSnapshotLabel)
}

// FormatSnapshotDefault returns the stored form of the fleet's default snapshot as a file.
func FormatSnapshotDefault(stored []byte) ([]byte, error) {
	return formatSnapshotReference(stored, kindSnapshotDefault)
}

func formatSnapshotReference(stored []byte, kind string) ([]byte, error) {
	l, err := snapshot.ParseLabel(stored)
	return toYAML(struct {
		Kind string `json:"kind"`
		*snapshot.Label
	}{kind, l}), err
}

// ParseBundleSigner reads the file of a bundle signer, and returns its stored form.
func ParseBundleSigner(content []byte) ([]byte, error) {
	var s snapshot.Signer
	fields := fieldTable{{"Key", parseInto(&s.Key, stringOf)}, {"kind", ignored}, {"Name", ignored}}
	err := parseKind(content, kindBundleSigner, fields.read)
	return snapshot.Encode(&s), err
}

// FormatBundleSigner returns the stored form of a bundle signer as a file.
func FormatBundleSigner(stored []byte) ([]byte, error) {
	s, err := snapshot.ParseSigner(stored)
	return toYAML(struct {
		Kind string `json:"kind"`
		*snapshot.Signer
	}{kindBundleSigner, s}), err
}
