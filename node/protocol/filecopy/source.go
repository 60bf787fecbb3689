package filecopy

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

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
	originals []original
	parents   map[string][]string // for each glob match, the parent folders to recreate at the destination
}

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

func (s *Source) scan(ctx context.Context, paths []string, progress func(read, total int64)) (err error) {
	l := &listing{Source: s, index: map[string]int{}}
	for _, p := range paths {
		if err := l.tolerate(l.addSource(ctx, p)); err != nil {
			return err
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

	short := false // the file ended before its listed size
	for left := e.Size; left > 0 && !short; left -= int64(len(buffer)) {
		n, err := io.ReadFull(f, buffer[:min(left, int64(len(buffer)))])
		short = err == io.EOF || errors.Is(err, io.ErrUnexpectedEOF)
		if err != nil && !short {
			return err
		}
		sum := fleet.Sum(buffer[:n])
		e.Sums = append(e.Sums, sum[:]...)
		if err := onRead(n); err != nil {
			return err
		}
	}

	// If the length is wrong although the file has not changed, its reported size is not real.
	more, _ := f.ReadAt(buffer[:1], e.Size) // io.EOF is expected
	wrongLength := short || more > 0
	now, err := f.Stat()
	unchanged := err == nil && now.Size() == e.Size && now.ModTime().Equal(l.originals[i].info.ModTime())
	if wrongLength && unchanged {
		return errVirtual
	}
	if short {
		return ErrChanged
	}
	return l.check(i, f)
}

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

// check fails if a file's size or modification time has changed since it was listed. Collected
// files are exempt, because logs grow: only the listed size is sent, and the checksums detect
// changes to that part.
func (s *Source) check(i int, f *os.File) error {
	now, err := f.Stat()
	if err != nil {
		return err
	}
	if s.collected {
		return nil
	}

	listed := s.originals[i].info
	if now.Size() != listed.Size() || !now.ModTime().Equal(listed.ModTime()) {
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
	return s.check(i, f)
}

func (s *Source) has(int) bool { return true }
