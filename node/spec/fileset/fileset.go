// Package fileset describes files by their SHA-256, and sets of such files by a Manifest. Clients
// write manifests for snapshots, bundles and software packages, and node/feature/filestore stores them.
package fileset

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/klauspost/compress/zstd"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
)

// Limits of a manifest.
const (
	MaxManifest = 32 << 20 // bytes
	MaxFiles    = 90_000   // within the limit of one copy

	manifestVersion = 1
	maxName         = 1024
)

// MaxStoredFile is the size of the largest stored file. It is also the limit of FAT32.
const MaxStoredFile = 4<<30 - 1

// File identifies content by its digest and size.
type File struct {
	SHA256 string `json:"SHA256"`
	Size   int64  `json:"Size"`
}

// Entry is a named file.
type Entry struct {
	Name string `json:"Name"`
	File
	Plain *File `json:"Plain,omitempty"` // if set, File is this content, compressed with zstd
}

// Manifest lists a set of stored files. It is itself a stored file.
type Manifest struct {
	Version int     `json:"Version"`
	Files   []Entry `json:"Files"`
}

// NewManifest returns the manifest of some files. Their order does not affect its digest.
func NewManifest(files []Entry) *Manifest {
	sorted := slices.SortedFunc(slices.Values(files), func(a, b Entry) int {
		return strings.Compare(a.Name+" "+a.SHA256, b.Name+" "+b.SHA256)
	})
	return &Manifest{Version: manifestVersion, Files: sorted}
}

// Encode returns the stored form.
func (m *Manifest) Encode() []byte {
	b, _ := json.Marshal(m) //nolint:errcheck // it has only strings and numbers
	return b
}

// Size returns the bytes that a store needs for the files.
func (m *Manifest) Size() (n int64) {
	for _, f := range m.Distinct() {
		n += f.Size
	}
	return n
}

// Distinct lists each content once.
func (m *Manifest) Distinct() (files []File) {
	seen := map[File]bool{}
	for _, e := range m.Files {
		if !seen[e.File] {
			seen[e.File] = true
			files = append(files, e.File)
		}
	}
	return files
}

// ParseManifest reads the stored form.
func ParseManifest(b []byte) (*Manifest, error) {
	m := new(Manifest)
	if len(b) > MaxManifest {
		return nil, fleet.Errorf(fleet.TooLarge, "the list of files exceeds %d MiB", MaxManifest>>20)
	}
	if err := json.Unmarshal(b, m); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "invalid list of files: %w", err)
	}
	if m.Version != manifestVersion {
		return nil, fleet.Errorf(fleet.Invalid, "the list of files has the unknown version %d; upgrade fleet", m.Version)
	}
	return m, CheckEntries(m.Files)
}

// CheckEntries validates files from an untrusted list.
func CheckEntries(files []Entry) error {
	if len(files) > MaxFiles {
		return fleet.Errorf(fleet.TooLarge, "%d files exceed the limit of %d", len(files), MaxFiles)
	}

	valid := func(f *File) bool {
		if f == nil { // Plain is optional
			return true
		}
		return IsDigest(f.SHA256) && f.Size >= 0 && f.Size <= MaxStoredFile
	}
	for _, e := range files {
		validName := e.Name != "" && len(e.Name) <= maxName
		if !validName || !valid(&e.File) || !valid(e.Plain) {
			return fleet.Errorf(fleet.Invalid, "the file %.100q has an invalid name or digest, or exceeds 4 GiB", e.Name)
		}
	}
	return nil
}

// IsDigest reports whether text is a SHA-256 in lower-case hex, and so a safe file name.
func IsDigest(text string) bool {
	return len(text) == 64 && strings.Trim(text, "0123456789abcdef") == ""
}

const compressionWindow = 8 << 20

// Compress writes the form of a file that has Entry.Plain set. Equal input gives equal output.
func Compress(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close() //nolint:errcheck // only read
	out, err := os.Create(to)
	if err != nil {
		return err
	}

	z, err := zstd.NewWriter(out,
		zstd.WithEncoderLevel(zstd.SpeedBestCompression),
		zstd.WithEncoderConcurrency(1),
		zstd.WithWindowSize(compressionWindow))
	if err != nil {
		return errors.Join(err, out.Close())
	}

	_, err = io.Copy(z, in)
	return errors.Join(err, z.Close(), out.Close())
}

// Unpack writes the content of an entry, given its stored form.
func (e *Entry) Unpack(w io.Writer, stored io.Reader) error {
	if e.Plain != nil {
		z, err := zstd.NewReader(stored, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(compressionWindow))
		if err != nil {
			return err
		}
		defer z.Close()
		stored = bounded.Reader(z, e.Plain.Size) // the reader verifies the content
	}
	if _, err := io.Copy(w, stored); err != nil {
		return fmt.Errorf("%s: %w", e.Name, err)
	}
	return nil
}

// IndexKey returns the key under which a package index is listed. Its own name may contain an access token.
func IndexKey(name string) string { return fleet.Sum([]byte(name)).String() }
