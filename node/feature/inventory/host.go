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
	"fleet/node/spec/inventoryspec"
)

// host is the file system that collectors read: the real one, or a test fixture.
type host struct {
	root string // "/" except in tests
}

// maxFile is the default size limit for reading a file.
const maxFile = inventoryspec.MaxFile

func (h host) path(name string) string { return filepath.Join(h.root, name) }

// open opens a regular file. It rejects pipes and devices, which could block.
func (h host) open(name string) (*os.File, error) {
	info, err := os.Stat(h.path(name))
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", name)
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

// line returns the first line of a small system file, or "" if it cannot be read.
func (h host) line(name string) string {
	b, err := h.read(name)
	if err != nil {
		return ""
	}
	first, _, _ := bytes.Cut(bytes.Trim(b, " \t\r\n\x00"), []byte("\n"))
	return inventoryspec.Sanitize(first)
}

// has reports whether a path exists.
func (h host) has(name string) bool {
	_, err := os.Stat(h.path(name))
	return err == nil
}

// list returns the entries of a directory, or nil if it does not exist.
func (h host) list(name string) ([]fs.DirEntry, error) {
	entries, err := os.ReadDir(h.path(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return entries, err
}

// maxLine is the length at which lines are truncated.
const maxLine = 64 << 10

// eachLine calls f with each line of r, without the line ending. Long lines are truncated, so
// that one oversized field does not fail the whole package list.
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

// existsNoFollow reports whether a path exists, even as a dangling symlink.
func (h host) existsNoFollow(name string) bool {
	_, err := os.Lstat(h.path(name))
	return err == nil
}
