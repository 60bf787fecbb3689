package backup

import (
	"errors"
	"io"
	"slices"
	"sync"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"
)

// auditPart holds audit lines, compressed with zstd. It can be large, so it is never kept in memory.
const auditPart = "audit"

const auditWindow = 1 << 20

// AuditSource calls each for the lines of the audit trail, oldest first.
type AuditSource func(each func(line []byte) error) error

// writeAudit writes auditPart.
func (w *Writer) writeAudit() error {
	compress := func(to io.Writer) error {
		z, err := zstd.NewWriter(to, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(auditWindow))
		if err != nil {
			return err
		}
		err = w.Audit(func(line []byte) error {
			// Clip forces a copy, because the line's memory belongs to the audit store.
			_, err := z.Write(append(slices.Clip(line), '\n'))
			return err
		})
		return errors.Join(err, z.Close())
	}
	return pipe(compress, func(from io.Reader) error { return w.part(auditPart, from) })
}

// CopyAudit reads the backup's file again, and writes its audit lines. After an error, they must
// be discarded.
func (b *Backup) CopyAudit(to io.Writer, file io.Reader, identities ...age.Identity) error {
	extract := func(compressed io.Writer) error {
		return b.readAgain(file, extraction{audit: compressed}, identities)
	}

	decompress := func(compressed io.Reader) error {
		z, err := zstd.NewReader(compressed, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(auditWindow))
		if err != nil {
			return err
		}
		defer z.Close()
		_, err = io.Copy(to, z)
		return err
	}
	return pipe(extract, decompress)
}

// pipe connects a writer to a reader, which gets the writer's error.
func pipe(write func(io.Writer) error, read func(io.Reader) error) error {
	from, to := io.Pipe()
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { to.CloseWithError(write(to)) })

	// Closing the pipe unblocks the writer if the reader stops early.
	err := read(from)
	from.CloseWithError(err)
	return err
}
