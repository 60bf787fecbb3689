package backup

// This file adds stored files, such as the archives of software packages, to a backup, and extracts
// them. They can be large, so they are never kept in memory.
//
// Definitions name sets of files by the digest of a manifest (see package filestore). A set's manifest
// is written last, and only if all its files were. So a backup has a set if it has that manifest.
//
// A file is hashed as it is written, so a damaged or interrupted copy is noticed too late to take it
// back. It stays in the backup, where readers ignore it, and another copy can follow.

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"filippo.io/age"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/peer/rpc"
	"fleet/node/spec/fileset"
	"fleet/node/system/digestfile"
)

const (
	fileHeadLen = sha256.Size + 8 // the body of a frameFile

	// maxFiles limits the memory that a reader uses for digests. It exceeds what definitions can name.
	maxFiles = 1 << 20

	// copyAttempts allows for a damaged copy on the first two stores.
	copyAttempts = 3
)

// FileSource writes a file of a set, or its manifest. It need not verify the content.
type FileSource func(ctx context.Context, set rpc.StoredSet, file fleet.Digest, to io.Writer) error

// FileSaver stores a file from a backup.
type FileSaver func(f fileset.File, content io.Reader) error

// HasSet reports whether the backup has all files of a set.
func (b *Backup) HasSet(set rpc.StoredSet) bool { return b.files[set.Manifest] }

// HasFiles reports whether the backup has any stored files.
func (b *Backup) HasFiles() bool { return len(b.files) > 0 }

// unobtainableError means that the source cannot supply a file. The backup itself is unharmed.
type unobtainableError struct{ error }

// StoredFiles adds sets from w.Files, and records them in b. A set that cannot be obtained is left
// out, because the rest of the backup is still worth having. lacks then says which and why.
func (w *Writer) StoredFiles(ctx context.Context, b *Backup, sets []rpc.StoredSet) (lacks string, _ error) {
	b.files = w.files

	var omitted []string
	var firstCause error
	for _, set := range sets {
		err := w.writeSet(ctx, set)
		if ctx.Err() != nil {
			return "", context.Cause(ctx)
		}
		if err == nil {
			continue
		}
		if !errors.As(err, new(unobtainableError)) {
			return "", err
		}

		omitted = append(omitted, set.Title)
		if firstCause == nil {
			firstCause = err
		}
	}

	if len(omitted) == 0 {
		return "", nil
	}
	return fmt.Sprintf("it lacks the files of %s (%.200s)", fleet.FewOf(omitted), firstCause), nil
}

// writeSet writes the files of a set, and then its manifest.
func (w *Writer) writeSet(ctx context.Context, set rpc.StoredSet) error {
	source := func(file fleet.Digest) func(io.Writer) error {
		return func(to io.Writer) error { return w.Files(ctx, set, file, to) }
	}

	encoded, err := fetchManifest(set.Manifest, source(set.Manifest))
	if err != nil {
		return unobtainableError{err}
	}
	manifest, err := fileset.ParseManifest(encoded)
	if err != nil {
		return unobtainableError{err}
	}

	for _, f := range manifest.Distinct() {
		digest, err := fleet.ParseDigest(f.SHA256)
		if err != nil {
			return unobtainableError{err}
		}
		if err := w.writeFile(digest, f.Size, source(digest)); err != nil {
			return err
		}
	}

	return w.writeFile(set.Manifest, int64(len(encoded)), func(to io.Writer) error {
		_, err := to.Write(encoded)
		return err
	})
}

// fetchManifest returns the content that has a digest.
func fetchManifest(digest fleet.Digest, source func(io.Writer) error) (encoded []byte, err error) {
	for range copyAttempts {
		err = pipe(source, func(from io.Reader) (err error) {
			encoded, err = bounded.Read(from, fileset.MaxManifest)
			return err
		})
		if err == nil && fleet.Sum(encoded) != digest {
			err = digestfile.ErrAltered
		}
		if err == nil {
			return encoded, nil
		}
	}
	return nil, err
}

// writeFile writes copies of a file until one is intact. Sets share files, which are written once.
func (w *Writer) writeFile(digest fleet.Digest, size int64, source func(io.Writer) error) (err error) {
	if w.files[digest] {
		return nil
	}
	if len(w.files) == maxFiles {
		return unobtainableError{fmt.Errorf("a backup has at most %d files", maxFiles)}
	}

	for range copyAttempts {
		err = w.writeCopy(digest, size, source)
		if err == nil {
			w.files[digest] = true
		}
		if !errors.As(err, new(unobtainableError)) {
			break
		}
	}
	return err
}

// writeCopy writes whatever source supplies, as one copy of a file.
func (w *Writer) writeCopy(digest fleet.Digest, size int64, source func(io.Writer) error) error {
	if err := w.writeFrame(frameFile, binary.BigEndian.AppendUint64(digest[:], uint64(size))); err != nil {
		return err
	}

	sum := sha256.New()
	copyErr := pipe(source, func(from io.Reader) error {
		_, err := io.Copy(io.MultiWriter(sum, dataFrames{w}), bounded.Reader(from, size))
		return err
	})

	// If the copy failed because the backup cannot be written, this fails too: bufio keeps the error.
	if err := w.writeFrame(frameFileEnd, nil); err != nil {
		return err
	}
	if copyErr != nil {
		return unobtainableError{copyErr}
	}
	if !bytes.Equal(sum.Sum(nil), digest[:]) {
		return unobtainableError{digestfile.ErrAltered}
	}
	return nil
}

// dataFrames makes a frame of each write. The buffer of io.Copy is smaller than maxData.
type dataFrames struct{ w *Writer }

func (d dataFrames) Write(b []byte) (int, error) {
	if err := d.w.writeFrame(frameData, b); err != nil {
		return 0, err
	}
	return len(b), nil
}

// CopyFiles reads the backup's file again, and passes its stored files to save. Like digestfile.Save,
// save must verify each, and return digestfile.ErrAltered for a copy that is to be ignored.
func (b *Backup) CopyFiles(save FileSaver, file io.Reader, identities ...age.Identity) error {
	// Keep the error of save apart, or it would be reported as damage of the backup.
	var saveErr error
	saveUntilFailure := func(f fileset.File, content io.Reader) error {
		if err := save(f, content); !errors.Is(err, digestfile.ErrAltered) {
			saveErr = err
		}
		return saveErr
	}

	err := b.readAgain(file, extraction{files: saveUntilFailure}, identities)
	if saveErr != nil {
		return saveErr
	}
	return err
}

// readStoredFile reads the frames that follow a frameFile with the body head. It adds the file to b
// if it is intact. save may be nil.
func (r *reader) readStoredFile(b *Backup, head []byte, save FileSaver) error {
	if len(head) != fileHeadLen {
		return errors.New("invalid header of a stored file")
	}
	digest := fleet.Digest(head[:sha256.Size])
	size := binary.BigEndian.Uint64(head[sha256.Size:])
	if size > fileset.MaxStoredFile {
		return fmt.Errorf("a stored file of %d bytes exceeds the limit", size)
	}

	frames := &fileReader{reader: r}
	sum := sha256.New()
	content := io.TeeReader(frames, sum)
	if save != nil {
		if err := save(fileset.File{SHA256: digest.String(), Size: int64(size)}, content); err != nil {
			return err
		}
	}
	if _, err := io.Copy(io.Discard, content); err != nil { // whatever save has not read
		return err
	}

	if frames.size == size && fleet.Digest(sum.Sum(nil)) == digest {
		b.files[digest] = true
	}
	if len(b.files) > maxFiles {
		return fmt.Errorf("more than %d stored files", maxFiles)
	}
	return nil
}

// A fileReader reads the content of data frames, up to a frameFileEnd.
type fileReader struct {
	reader *reader
	rest   []byte // of the current frame
	size   uint64 // of all frames so far
	err    error  // io.EOF after the end
}

func (f *fileReader) Read(b []byte) (int, error) {
	for len(f.rest) == 0 && f.err == nil {
		f.rest, f.err = f.nextFrame()
		f.size += uint64(len(f.rest))
	}
	if len(f.rest) == 0 {
		return 0, f.err
	}

	n := copy(b, f.rest)
	f.rest = f.rest[n:]
	return n, nil
}

func (f *fileReader) nextFrame() ([]byte, error) {
	kind, body, err := f.reader.readFrame()
	switch {
	case err != nil:
		return nil, err
	case kind == frameData:
		return body, nil
	case kind == frameFileEnd && len(body) == 0:
		return nil, io.EOF
	}
	return nil, fmt.Errorf("unexpected frame of type %d in a stored file", kind)
}
