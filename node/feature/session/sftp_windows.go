package session

import (
	"errors"
	"io"
	"os"

	"github.com/pkg/sftp"
)

// serveFiles uses pkg/sftp on Windows, which maps SFTP paths to drive letters.
func serveFiles() error {
	s, err := sftp.NewServer(struct {
		io.Reader
		io.WriteCloser
	}{os.Stdin, os.Stdout})
	if err != nil {
		return err
	}
	if err := s.Serve(); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	return s.Close() // also closes the files that the client left open
}
