package filecopy

// The sender of a copy reads its files twice: first to compute the checksums for the manifest, and
// then to send the chunks. It fails with ErrChanged if a file changes in between.
//
// The same code serves a collection, in which a host sends files to the client. A collection skips
// and reports the files that it cannot read, instead of failing; see listing.tolerate.

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"fleet/node/fleet"
)

// ErrChanged is wrapped in the error returned when a source file changes while it is being read.
var ErrChanged = errors.New("the source changed during the copy")

// Source is the original files of a copy.
type Source struct {
	*Manifest

	collected bool // the files are being collected from a host, where logs may grow and other users control links
	deletes   bool // hosts delete what is not listed
	exclude   exclusions
	originals []original          // one for each entry of the manifest, at the same index
	parents   map[string][]string // for each glob match, the parent folders to recreate at the destination
}

// original is a local file, as it was when it was listed.
type original struct {
	path string
	info fs.FileInfo
}

// Scan lists local files and folders, and computes their checksums. A folder that ends with a
// slash stands for its contents. progress is told how many bytes have been read.
func Scan(ctx context.Context, paths []string, rules Rules, progress func(read, total int64)) (*Source, error) {
	exclude, err := parseExclusions(rules.Exclude)
	if err != nil {
		return nil, err
	}
	s := &Source{deletes: rules.Delete, exclude: exclude}
	return s, s.scan(ctx, paths, progress)
}

// scan lists and hashes the files, and sets s.Manifest.
func (s *Source) scan(ctx context.Context, paths []string, progress func(read, total int64)) (err error) {
	l := &listing{Source: s, index: map[string]int{}}
	for _, p := range paths {
		l.current = found{}
		if err := l.tolerate(l.addSource(ctx, p)); err != nil {
			return err
		}
		if s.deletes && l.current.folder && !l.current.files {
			// A failed build leaves such a folder.
			return fleet.Errorf(fleet.Invalid, "%s has no files to copy, so --delete would empty its destination on every host", p).
				WithHint("if you intend that, add a placeholder: touch %q", filepath.Join(p, ".keep"))
		}
	}
	if !l.folders && len(l.list) == 0 && s.exclude != nil {
		return errors.New("all sources are excluded")
	}
	if !l.folders && s.deletes {
		l.notes = append(l.notes, "no source is a folder, so --delete keeps the other files in the destination")
	}

	h := header{
		Version:   manifestVersion,
		ChunkSize: minChunk,
		Single:    !s.collected && len(paths) == 1 && !l.folders,
		Mode:      l.mode,
		Salt:      rand.Text(),
	}
	for h.ChunkSize < maxChunk && l.size/h.ChunkSize > fewChunks {
		h.ChunkSize *= 2
	}
	if err := l.hashAll(ctx, h.ChunkSize, progress); err != nil {
		return err
	}

	h.Omitted = l.omitted.String()
	if len(l.list) == 0 && h.Omitted != "" {
		return errors.New(h.Omitted)
	}
	h.Notes = l.notes
	if l.moreNotes > 0 {
		h.Notes = append(h.Notes, fmt.Sprintf("skipped %d more", l.moreNotes))
	}

	// Parsing numbers the chunks, and applies the same checks as a receiver.
	s.Manifest, err = parseManifest(encodeManifest(h, l.list))
	return err
}

// hashAll computes the checksums of all files. A collection drops those that cannot be read.
func (l *listing) hashAll(ctx context.Context, chunkSize int64, progress func(read, total int64)) error {
	var read int64
	onRead := func(n int) error {
		read += int64(n)
		progress(read, l.size)
		return context.Cause(ctx)
	}

	// Filter both slices in place, so that their indexes stay in step.
	buffer := make([]byte, chunkSize)
	kept := 0
	for i := range l.list {
		if err := l.hash(i, buffer, onRead); err != nil {
			if err := l.tolerate(pathError(nil, l.originals[i].path, err)); err != nil {
				return err
			}
			continue
		}
		l.list[kept] = l.list[i]
		l.originals[kept] = l.originals[i]
		kept++
	}
	l.list = l.list[:kept]
	return nil
}

// errVirtual is for files such as those in /proc, which would otherwise be copied as empty.
var errVirtual = errors.New("it is a virtual file without a real size; read it with a command such as cat")

// hash sets the checksums of entry i. buffer has the size of a chunk, and onRead is called after each one.
func (l *listing) hash(i int, buffer []byte, onRead func(n int) error) error {
	e := &l.list[i]
	if e.Kind != kindFile {
		return nil
	}
	f, err := l.open(i)
	if err != nil {
		return err
	}
	defer f.Close()

	endedEarly, err := e.sumChunks(f, buffer, onRead)
	if err != nil {
		return err
	}

	// If the length is wrong although the file has not changed, its reported size is not real.
	extraBytes, _ := f.ReadAt(buffer[:1], e.Size) // io.EOF is expected
	wrongLength := endedEarly || extraBytes > 0
	if wrongLength {
		current, err := f.Stat()
		if err == nil && l.originals[i].matches(current) {
			return errVirtual
		}
	}

	if endedEarly {
		return ErrChanged
	}
	return l.checkUnchanged(i, f)
}

// sumChunks reads up to e.Size bytes, and appends the checksum of each chunk to e.Sums.
func (e *entry) sumChunks(r io.Reader, buffer []byte, onRead func(n int) error) (endedEarly bool, _ error) {
	chunkSize := int64(len(buffer))
	for left := e.Size; left > 0 && !endedEarly; left -= chunkSize {
		n, err := io.ReadFull(r, buffer[:min(left, chunkSize)])
		endedEarly = err == io.EOF || errors.Is(err, io.ErrUnexpectedEOF)
		if err != nil && !endedEarly {
			return false, err
		}

		sum := fleet.Sum(buffer[:n])
		e.Sums = append(e.Sums, sum[:]...)
		if err := onRead(n); err != nil {
			return false, err
		}
	}
	return endedEarly, nil
}

// matches reports whether a file still has its listed size and modification time.
func (o original) matches(current fs.FileInfo) bool {
	return current.Size() == o.info.Size() && current.ModTime().Equal(o.info.ModTime())
}

// open opens entry i, which must still be the file that was listed.
func (s *Source) open(i int) (*os.File, error) {
	f, info, err := openUnchecked(s.originals[i].path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, ErrChanged
	}
	if err == nil && !os.SameFile(info, s.originals[i].info) {
		return nil, errors.Join(ErrChanged, f.Close())
	}
	return f, err
}

// checkUnchanged fails if a file's size or modification time has changed since it was listed.
// Collected files are exempt, because logs grow: only the listed size is sent, and the checksums
// detect changes to that part.
func (s *Source) checkUnchanged(i int, f *os.File) error {
	current, err := f.Stat()
	if err != nil {
		return err
	}
	if !s.collected && !s.originals[i].matches(current) {
		return ErrChanged
	}
	return nil
}

func (s *Source) read(i int, f *os.File, c chunk, buffer []byte) error {
	if err := c.read(f, buffer); errors.Is(err, errMismatch) {
		return ErrChanged
	} else if err != nil {
		return err
	}
	return s.checkUnchanged(i, f)
}

// has implements content. Unlike a host that is still receiving, a source has every chunk.
func (s *Source) has(int) bool { return true }
