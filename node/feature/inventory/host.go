package inventory

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"fleet/node/lib/bounded"
)

// host is where collectors read: the file tree of this host, or one that a test
// laid out.
type host struct {
	root string // "/"
}

// maxFile bounds what is read of a file that has no limit of its own.
const maxFile = 1 << 20

func (h host) path(name string) string { return filepath.Join(h.root, name) }

// open opens a file; only a regular one, so that a pipe or a device in the place
// of a file holds nobody up.
func (h host) open(name string) (*os.File, error) {
	info, err := os.Stat(h.path(name))
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is no regular file", name)
	}
	return os.Open(h.path(name))
}

// read reads a file of at most maxFile bytes.
func (h host) read(name string) ([]byte, error) {
	f, err := h.open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close() //nolint:errcheck // read only
	return bounded.ReadInput(name, f, maxFile)
}

// line is the text of a small file of the kernel or of a system that has one;
// "" where it has none.
func (h host) line(name string) string {
	b, err := h.read(name)
	if err != nil {
		return ""
	}
	first, _, _ := bytes.Cut(bytes.Trim(b, " \t\r\n\x00"), []byte("\n"))
	return text(first)
}

// has reports whether a path exists.
func (h host) has(name string) bool {
	_, err := os.Stat(h.path(name))
	return err == nil
}

// list names what is in a folder; nothing where there is none.
func (h host) list(name string) ([]fs.DirEntry, error) {
	entries, err := os.ReadDir(h.path(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return entries, err
}

// maxLine bounds one line of a file; what is longer is cut.
const maxLine = 64 << 10

// eachLine calls f with each line of r, without its end. A line that is too long
// is cut: one field of one package must not cost the others.
func eachLine(r io.Reader, f func(line []byte)) error {
	in := bufio.NewReaderSize(r, maxLine)
	for {
		line, err := in.ReadSlice('\n')
		f(bytes.TrimRight(line, "\r\n"))
		for errors.Is(err, bufio.ErrBufferFull) {
			_, err = in.ReadSlice('\n')
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// linked reports whether a name exists, also as a link that leads nowhere.
func (h host) linked(name string) bool {
	_, err := os.Lstat(h.path(name))
	return err == nil
}
