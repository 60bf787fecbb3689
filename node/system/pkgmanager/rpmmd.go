package pkgmanager

import (
	"bufio"
	"bytes"
	"compress/bzip2"
	"compress/gzip"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"fleet/node/lib/bounded"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"
)

// Limits on decompressed repository metadata.
const (
	maxMetadata = 8 << 30  // one file
	maxElement  = 32 << 20 // one advisory or package
)

// readMetadata calls each for the entries of one kind of metadata, if a cached repomd.xml
// lists it. The package manager has verified the file's checksum.
func readMetadata[T any](ctx context.Context, repomd, kind, element string, each func(*T) error) error {
	type data struct {
		Type     string `xml:"type,attr"`
		Location struct {
			Href string `xml:"href,attr"`
		} `xml:"location"`
	}

	return readElements(ctx, repomd, "data", func(d *data) error {
		if d.Type != kind {
			return nil
		}
		path := filepath.Join(filepath.Dir(repomd), filepath.Base(d.Location.Href))
		return readElements(ctx, path, element, each)
	})
}

func readElements[T any](ctx context.Context, path, element string, each func(*T) error) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close() //nolint:errcheck // only read

	r, err := decompress(bufio.NewReader(file))
	if err == nil {
		defer r.Close() //nolint:errcheck // only read
		err = decodeElements(ctx, r, element, each)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", filepath.Base(path), err)
	}
	return nil
}

// decompress detects the compression format by its magic number.
func decompress(r *bufio.Reader) (io.ReadCloser, error) {
	magic, err := r.Peek(4)
	switch {
	case err != nil:
		return nil, err
	case bytes.HasPrefix(magic, []byte("\x1f\x8b")):
		return gzip.NewReader(r)
	case bytes.HasPrefix(magic, []byte("BZh")):
		return io.NopCloser(bzip2.NewReader(r)), nil
	case string(magic) == "\xfd7zX":
		x, err := xz.NewReader(r)
		return io.NopCloser(x), err
	case string(magic) == "\x28\xb5\x2f\xfd":
		z, err := zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(128<<20))
		if err != nil {
			return nil, err
		}
		return z.IOReadCloser(), nil
	case string(magic) == "\x00ZCK":
		return nil, errors.New("zchunk is not supported; publish the metadata in another format too")
	}
	return io.NopCloser(r), nil
}

// decodeElements streams the elements of one name. Reaching a limit is an error.
func decodeElements[T any](ctx context.Context, r io.Reader, element string, each func(*T) error) error {
	limit := &io.LimitedReader{R: bounded.Reader(r, maxMetadata), N: maxElement}
	d := xml.NewDecoder(limit)
	sawRoot := false // a file without any element is an error
	for ctx.Err() == nil {
		token, err := d.Token()
		if sawRoot && errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}

		start, ok := token.(xml.StartElement)
		if !ok {
			continue
		}
		sawRoot = true
		if start.Name.Local != element {
			continue
		}

		var v T
		if err := d.DecodeElement(&v, &start); err != nil {
			return err
		}
		if err := each(&v); err != nil {
			return err
		}
		limit.N = maxElement
	}
	return context.Cause(ctx)
}

// joinEVR formats a version as [epoch:]version[-release].
func joinEVR(epoch, version, release string) string {
	if epoch != "" && epoch != "0" && epoch != "None" {
		version = epoch + ":" + version
	}
	if release != "" {
		version += "-" + release
	}
	return version
}
