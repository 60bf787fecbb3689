package service

// This file reads the agent's log on macOS, where launchd redirects its output to a plain file.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
)

// Logs returns the last lines of the agent's log file.
func (l *launchd) Logs(_ context.Context, lines int) ([]string, error) {
	b, err := tail(l.path(launchdLog), maxLogTail)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the service's log: %w", err)
	}
	text := strings.TrimRight(string(b), "\n")
	if text == "" {
		return nil, nil
	}
	all := strings.Split(text, "\n")
	return all[max(0, len(all)-lines):], nil
}

// tail returns up to size bytes from the end of a file, starting at a line boundary.
func tail(path string, size int64) (b []byte, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	from := max(0, info.Size()-size)
	b, err = io.ReadAll(io.NewSectionReader(f, from, size))
	if from > 0 {
		_, b, _ = bytes.Cut(b, []byte("\n"))
	}
	return b, err
}
