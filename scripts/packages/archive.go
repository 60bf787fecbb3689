package main

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
)

// archiveFiles writes each staged file to the writer that create returns for it.
func archiveFiles(stage string, create func(name string, mode fs.FileMode, size int) (io.Writer, error)) error {
	return fs.WalkDir(os.DirFS(stage), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			return nil
		}
		content, err := os.ReadFile(filepath.Join(stage, name))
		if err != nil {
			return err
		}

		mode := fs.FileMode(0o644)
		if name == "fleet" || path.Ext(name) == ".sh" {
			mode = 0o755
		}
		w, err := create(name, mode, len(content))
		if err != nil {
			return err
		}
		_, err = w.Write(content)
		return err
	})
}

func writeZip(o options) error {
	var b bytes.Buffer
	archive := zip.NewWriter(&b)
	err := archiveFiles(o.stage, func(name string, mode fs.FileMode, _ int) (io.Writer, error) {
		header := &zip.FileHeader{Name: name, Method: zip.Deflate, Modified: o.time}
		header.SetMode(mode)
		return archive.CreateHeader(header)
	})
	if err := errors.Join(err, archive.Close()); err != nil {
		return err
	}
	return os.WriteFile(o.out, b.Bytes(), 0o644)
}

// writeTar writes NAME.tar.gz, which unpacks into the directory NAME.
func writeTar(o options) error {
	var b bytes.Buffer
	compressed := gzip.NewWriter(&b)
	archive := tar.NewWriter(compressed)
	top := strings.TrimSuffix(filepath.Base(o.out), ".tar.gz")

	err := archiveFiles(o.stage, func(name string, mode fs.FileMode, size int) (io.Writer, error) {
		return archive, archive.WriteHeader(&tar.Header{
			Name:    top + "/" + name,
			Mode:    int64(mode),
			Size:    int64(size),
			ModTime: o.time,
			Uname:   "root",
			Gname:   "root",
		})
	})
	if err := errors.Join(err, archive.Close(), compressed.Close()); err != nil {
		return err
	}
	return os.WriteFile(o.out, b.Bytes(), 0o644)
}
