package filecopy

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"path"
	"path/filepath"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// Limits of one copy.
const (
	maxEntries  = 100_000
	maxSize     = 1 << 40
	maxManifest = 32 << 20
	maxPath     = 4096
	maxNotes    = 10

	// The chunk size doubles until a copy has at most fewChunks full chunks.
	minChunk  = 256 << 10
	maxChunk  = 4 << 20
	fewChunks = 1 << 16
)

const (
	manifestVersion = 1
	folderBits      = 0o3777 // the permissions, and the setgid and sticky bits
)

// Kinds of entries.
const (
	kindFile   = 'f'
	kindFolder = 'd'
	kindLink   = 'l'
)

// Manifest describes what is copied. It is encoded as a frame with the header, and a frame for
// each entry. A folder comes before its contents.
type Manifest struct {
	header
	Files int // regular files and links
	Size  int64

	entries []entry
	chunks  int
	encoded []byte
}

type header struct {
	Version   int      `msgpack:"v"`
	ChunkSize int64    `msgpack:"c"`
	Single    bool     `msgpack:"s,omitempty"` // the source is one file, which the destination may rename
	Notes     []string `msgpack:"n,omitempty"` // warnings for the user
	Omitted   string   `msgpack:"o,omitempty"` // why a collection lacks some files
	Mode      uint32   `msgpack:"m,omitempty"` // mode of the source folder, used if the destination folder must be created

	// Salt randomizes the digest, so that readers of the audit trail cannot use it to brute-force
	// the content of a short file.
	Salt string `msgpack:"r,omitempty"`
}

type entry struct {
	Path     string `msgpack:"p"` // relative, with slashes
	Kind     byte   `msgpack:"k"`
	Mode     uint32 `msgpack:"m,omitempty"` // only folders have the setgid and sticky bits
	Size     int64  `msgpack:"s,omitempty"`
	Modified int64  `msgpack:"t,omitempty"` // Unix seconds
	Target   string `msgpack:"l,omitempty"`
	Sums     []byte `msgpack:"h,omitempty"` // SHA-256 of each chunk

	first   int  // the number of its first chunk
	omitted bool // the file was skipped during a collection
}

// Digest identifies the manifest, and with it all content.
func (m *Manifest) Digest() fleet.Digest { return fleet.Sum(m.encoded) }

// hasContents reports whether a source stands for its contents, as "site/" does. Only such a source
// sets the header's Mode.
func (m *Manifest) hasContents() bool { return m.Mode != 0 }

// chunk is a part of one file.
type chunk struct {
	number       int // in the whole copy
	offset, size int64
	sum          fleet.Digest
}

func (m *Manifest) chunksOf(e *entry) func(yield func(chunk) bool) {
	return func(yield func(chunk) bool) {
		for i := range len(e.Sums) / sha256.Size {
			offset := int64(i) * m.ChunkSize
			c := chunk{
				number: e.first + i,
				offset: offset,
				size:   min(m.ChunkSize, e.Size-offset),
				sum:    fleet.Digest(e.Sums[i*sha256.Size:]),
			}
			if !yield(c) {
				return
			}
		}
	}
}

var errMismatch = errors.New("the data does not match its checksum")

// read fills the start of buffer with the chunk, or returns errMismatch if f has other data.
func (c chunk) read(f io.ReaderAt, buffer []byte) error {
	_, err := f.ReadAt(buffer[:c.size], c.offset)
	if err == io.EOF { // the file is too short
		return errMismatch
	}
	if err == nil && fleet.Sum(buffer[:c.size]) != c.sum {
		return errMismatch
	}
	return err
}

func encodeManifest(h header, entries []entry) []byte {
	var b bytes.Buffer
	_ = wire.WriteFrame(&b, wire.MustMarshal(h)) // a buffer does not fail
	for i := range entries {
		_ = wire.WriteFrame(&b, wire.MustMarshal(&entries[i]))
	}
	return b.Bytes()
}

var errTooLarge = fleet.Errorf(fleet.TooLarge,
	"one copy is limited to %d files and folders, 1 TiB, and 32 MiB of names and checksums", maxEntries).
	WithHint("copy in several parts, or as an archive")

// parseManifest reads an untrusted manifest. All of its paths stay below the destination.
func parseManifest(b []byte) (*Manifest, error) {
	const maxHeader = 128 << 10
	if len(b) > maxManifest {
		return nil, errTooLarge
	}

	m := &Manifest{encoded: b}
	r := bytes.NewReader(b)
	if err := wire.ReadMessage(r, maxHeader, &m.header); err != nil {
		return nil, fmt.Errorf("invalid file list: %w", err)
	}
	if err := m.header.validate(); err != nil {
		return nil, err
	}

	// Each entry's parent must be listed before it as a folder, so no path leads through a link.
	kinds := map[string]byte{".": kindFolder}
	for r.Len() > 0 {
		var e entry
		if err := wire.ReadMessage(r, r.Len(), &e); err != nil {
			return nil, fmt.Errorf("invalid file list: %w", err)
		}

		_, duplicate := kinds[e.Path]
		switch {
		case len(m.entries) == maxEntries || e.Size > maxSize-m.Size:
			return nil, errTooLarge
		case !validPath(e.Path) || kinds[path.Dir(e.Path)] != kindFolder:
			return nil, fmt.Errorf("invalid file name %.100q", e.Path)
		case duplicate || !e.consistent(m.ChunkSize):
			return nil, fmt.Errorf("invalid file list: bad entry for %.100q", e.Path)
		}

		if e.Kind != kindFolder {
			m.Files++
		}
		kinds[e.Path] = e.Kind
		e.first = m.chunks
		m.entries = append(m.entries, e)
		m.Size += e.Size
		m.chunks += len(e.Sums) / sha256.Size
	}

	if m.Single && (len(m.entries) != 1 || m.entries[0].Kind != kindFile) {
		return nil, errors.New("invalid file list: expected one file")
	}
	return m, nil
}

func (h *header) validate() error {
	if h.Version != manifestVersion {
		return fmt.Errorf("the file list has version %d, which this release cannot read", h.Version)
	}

	validChunkSize := minChunk <= h.ChunkSize && h.ChunkSize <= maxChunk
	tooManyNotes := len(h.Notes) > maxNotes+1 // one extra note counts those that were left out
	if !validChunkSize || h.Mode > folderBits || tooManyNotes {
		return errors.New("invalid file list: bad header")
	}
	return nil
}

// checkNames rejects names that a system's usual file system would alter or merge.
func (m *Manifest) checkNames(goos string) error {
	if goos != "windows" && goos != "darwin" {
		return nil
	}

	seen := map[string]string{}
	for _, e := range m.entries {
		folded := strings.ToUpper(e.Path)
		if other, taken := seen[folded]; taken {
			return fmt.Errorf("%.100q and %.100q differ only in case, and would overwrite each other on this system", other, e.Path)
		}
		if goos == "windows" && !validOnWindows(e.Path) {
			return fmt.Errorf("%.100q is not a valid file name on Windows", e.Path)
		}
		seen[folded] = e.Path
	}
	return nil
}

// validOnWindows rejects reserved characters, and the trailing dots and spaces that Windows drops.
func validOnWindows(p string) bool {
	return strings.TrimRight(p, ". ") == p && !strings.ContainsAny(p, `<>"|?*`)
}

func validPath(p string) bool {
	if len(p) > maxPath || strings.ContainsRune(p, 0) {
		return false
	}
	if p != path.Clean(p) || !filepath.IsLocal(p) {
		return false
	}

	name := path.Base(p)
	if name != filepath.Base(name) { // on Windows, a backslash is a separator too
		return false
	}
	return !strings.HasPrefix(name, partialPrefix)
}

// consistent reports whether an entry's fields are valid for its kind.
func (e *entry) consistent(chunkSize int64) bool {
	chunks := (e.Size + chunkSize - 1) / chunkSize
	if e.Size < 0 || int64(len(e.Sums)) != chunks*sha256.Size {
		return false
	}

	switch e.Kind {
	case kindFile:
		return e.Mode <= 0o777 && e.Target == ""
	case kindFolder:
		return e.Size == 0 && e.Mode <= folderBits && e.Target == ""
	case kindLink:
		validTarget := e.Target != "" && len(e.Target) <= maxPath
		return e.Size == 0 && e.Mode <= 0o777 && validTarget
	}
	return false
}
