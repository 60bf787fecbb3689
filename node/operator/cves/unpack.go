package cves

// This file extracts security advisories from folders and archives, and passes each record to
// Reducer.appendRecord. Input can be wrapped in several layers, as in a .tar.gz of JSON files. The
// innermost layer is a vendor's JSON, or a "reduced" file, which is the output of an earlier Reducer.

import (
	"archive/tar"
	"archive/zip"
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ulikunitz/xz"

	"fleet/node/lib/savedtext"
	"fleet/node/spec/advisory"
)

var inputExtensions = []string{".json", ".jsonl", ".zip", ".tar", ".gz", ".tgz", ".xz", advisory.FileSuffix}

// isInput reports whether a file in a folder or archive is read.
func isInput(name string) bool {
	name = strings.ToLower(filepath.ToSlash(name))
	hidden := strings.HasPrefix(path.Base(name), ".")
	return !hidden && slices.Contains(inputExtensions, path.Ext(name))
}

func (r *Reducer) readPath(ctx context.Context, root string) error {
	info, err := os.Stat(root)
	if err != nil {
		return err
	}
	if !info.IsDir() {
		return r.readFile(ctx, root)
	}

	// The trailing separator makes WalkDir follow a root that is a symbolic link.
	return filepath.WalkDir(root+string(filepath.Separator), func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		relative, _ := filepath.Rel(root, name) //nolint:errcheck // it is below root
		ignored := strings.HasPrefix(d.Name(), ".") || d.Name() == "lost+found"
		switch {
		case d.IsDir() && relative != "." && ignored:
			return fs.SkipDir
		case d.IsDir(), !isInput(name):
			return nil
		}
		return wrapMemberError(relative, r.readFile(ctx, name))
	})
}

// wrapMemberError adds the name of a folder's or archive's member to its error. It drops
// ErrNoAdvisories, because a folder or archive may also contain unrelated JSON files.
func wrapMemberError(name string, err error) error {
	if err == nil || errors.Is(err, advisory.ErrNoAdvisories) {
		return nil
	}
	return fmt.Errorf("%s: %w", name, err)
}

// readFile reads one file of any format. Zip archives need random access, so they are handled here
// instead of in readStream.
func (r *Reducer) readFile(ctx context.Context, name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // only read

	r.reading = filepath.Base(name)
	in := bufio.NewReader(f)
	start, _ := in.Peek(len(zipMagic)) //nolint:errcheck // a short file is not an archive
	if string(start) == zipMagic {
		return r.readZip(ctx, name, in)
	}
	const depth = 0
	return r.readStream(ctx, in, depth)
}

// readZip reads the members of a zip file. It reuses buffer for each, since there can be thousands.
func (r *Reducer) readZip(ctx context.Context, name string, buffer *bufio.Reader) error {
	archive, err := zip.OpenReader(name)
	if err != nil {
		return fmt.Errorf("%w; the download may be incomplete", err)
	}
	defer archive.Close() //nolint:errcheck // only read

	for _, member := range archive.File {
		if !isInput(member.Name) {
			continue
		}
		r.reading = member.Name
		err := r.readZipMember(ctx, member, buffer)
		if err := wrapMemberError(member.Name, err); err != nil {
			return err
		}
	}
	return nil
}

func (r *Reducer) readZipMember(ctx context.Context, member *zip.File, buffer *bufio.Reader) error {
	content, err := member.Open()
	if err != nil {
		return err
	}
	buffer.Reset(content)

	const depth = 1 // the archive is the only layer so far
	readErr := r.readStream(ctx, buffer, depth)
	return errors.Join(readErr, content.Close())
}

// The first bytes of each format.
const (
	zipMagic     = "PK"
	gzipMagic    = "\x1f\x8b"
	xzMagic      = "\xfd7zXZ"
	reducedStart = `{"Version":` // a reduced file, after decompression
)

const (
	tarBlockSize   = 512
	tarMagicOffset = 257
)

// isTarHeader also requires a NUL byte, because JSON could have "ustar" at the same offset.
func isTarHeader(block []byte) bool {
	if len(block) != tarBlockSize {
		return false
	}
	return bytes.HasPrefix(block[tarMagicOffset:], []byte("ustar")) && bytes.IndexByte(block, 0) >= 0
}

// readStream recognizes a format by its first bytes. It removes one layer of compression at a time,
// and calls itself for the content. depth counts the layers around in.
func (r *Reducer) readStream(ctx context.Context, in *bufio.Reader, depth int) (err error) {
	const maxDepth = 4
	start, _ := in.Peek(tarBlockSize) //nolint:errcheck // reading reports it again
	has := func(prefix string) bool { return bytes.HasPrefix(start, []byte(prefix)) }

	// Each case either reads the stream to its end, or sets inner to the content of the next layer.
	var inner io.Reader
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case depth > maxDepth, has(zipMagic):
		return errors.New("the archive contains another: unpack it first")
	case has(gzipMagic):
		inner, err = gzip.NewReader(in)
	case has(xzMagic):
		inner, err = newXZReader(in)
	case isTarHeader(start):
		return r.readTar(ctx, in, depth)
	default:
		return r.readText(ctx, in)
	}

	if err != nil {
		return err
	}
	return r.readStream(ctx, bufio.NewReader(&stickyErrorReader{r: inner, atEOF: io.EOF}), depth+1)
}

// newXZReader decompresses a stream, and fails if it is truncated. Package xz accepts input that is
// cut off after any block, so this appends stream padding, which is valid only after a complete stream.
func newXZReader(in io.Reader) (io.Reader, error) {
	padding := bytes.NewReader(make([]byte, 4))
	return xz.NewReader(io.MultiReader(in, padding))
}

// readText reads the innermost layer.
func (r *Reducer) readText(ctx context.Context, saved io.Reader) error {
	const searched = 512 // bytes, for the end of leading white space
	in := bufio.NewReader(savedtext.NewReader(saved))
	start, err := in.Peek(searched)
	if err != nil && err != io.EOF {
		return err
	}

	text := bytes.TrimLeft(start, " \t\r\n")
	switch {
	case bytes.HasPrefix(start, []byte(reducedStart)):
		return advisory.ReadReduced(in, r.appendRecord)
	case len(text) > 0 && (text[0] == '{' || text[0] == '['):
		isArray := text[0] == '['
		return r.readJSON(ctx, in, isArray)
	default: // unlike ErrNoAdvisories, this also fails in a folder
		return errors.New("expected OSV records or CISA's catalog as JSON, or a zip or tar archive of them")
	}
}

// readJSON takes the valid records, and remembers the others for LeftOut.
func (r *Reducer) readJSON(ctx context.Context, in io.Reader, isArray bool) error {
	err := advisory.ReadJSON(in, isArray, func(release advisory.Release, record *advisory.Record) error {
		if err := context.Cause(ctx); err != nil {
			return err
		}
		return r.appendRecord(release, record)
	})

	if invalid, ok := errors.AsType[*advisory.InvalidRecordsError](err); ok {
		r.invalid.Include(r.reading, invalid)
		return nil
	}
	return err
}

// A stickyErrorReader keeps returning the first error of r. The xz reader returns an error only
// once, so the error would be lost if it occurred during readStream's Peek.
type stickyErrorReader struct {
	r     io.Reader
	atEOF error // what to return when r ends
	err   error
}

func (s *stickyErrorReader) Read(b []byte) (n int, _ error) {
	if s.err == nil {
		n, s.err = s.r.Read(b)
		if errors.Is(s.err, io.EOF) {
			s.err = s.atEOF
		}
	}
	return n, s.err
}

func (r *Reducer) readTar(ctx context.Context, in io.Reader, depth int) error {
	// Package tar accepts an archive without its end marker, so turn an early EOF into an error.
	archive := tar.NewReader(&stickyErrorReader{r: in, atEOF: io.ErrUnexpectedEOF})
	for {
		member, err := archive.Next()
		if errors.Is(err, io.EOF) {
			_, err = io.Copy(io.Discard, in) // verifies the checksum of the compression
			return err
		}
		if err != nil {
			return err
		}
		if member.Typeflag != tar.TypeReg || !isInput(member.Name) {
			continue
		}

		r.reading = member.Name
		err = r.readStream(ctx, bufio.NewReader(archive), depth+1)
		if err := wrapMemberError(member.Name, err); err != nil {
			return err
		}
	}
}
