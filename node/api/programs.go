package api

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
)

// uploadPart is the read timeout for each chunk of an uploaded binary.
const uploadPart = 30 * time.Second

// describeProgram reports on this host only, so it needs no quorum.
func describeProgram(_ context.Context, c *call, req *fleet.DescribeProgramRequest) error {
	d, err := fleet.ParseDigest(req.Digest)
	if err != nil {
		return err
	}
	return c.writeJSON(fleet.DescribeProgramResult{Digest: req.Digest, Here: c.cfg.Control.HasProgram(d)})
}

// putProgram receives an uploaded binary.
func putProgram(ctx context.Context, c *call) error {
	d, err := fleet.ParseDigest(c.header.Get(client.DigestHeader))
	if err != nil {
		return err
	}
	size := c.req.ContentLength
	switch {
	case size <= 0:
		return fleet.Errorf(fleet.Invalid, "the request does not specify the size of the binary")
	case size > fleet.MaxBinary:
		return fleet.Errorf(fleet.TooLarge, "binary of %d bytes exceeds the limit of %d", size, fleet.MaxBinary)
	}

	uploadTime := client.UploadTime(size)
	ctx, cancel := context.WithTimeout(ctx, uploadTime)
	defer cancel()
	if err := c.rc.SetWriteDeadline(time.Now().Add(uploadTime + writeTimeout)); err != nil {
		return fmt.Errorf("set write deadline: %w", err)
	}

	body := &deadlineReader{r: io.LimitReader(c.req.Body, size+1), rc: c.rc}
	copies, err := c.cfg.Control.KeepProgram(ctx, d, size, body)
	if err != nil {
		return err
	}
	return c.writeJSON(fleet.PutProgramResult{Digest: d.String(), Copies: copies})
}

// deadlineReader sets a new read deadline before each read, to disconnect stalled clients.
type deadlineReader struct {
	r  io.Reader
	rc *http.ResponseController
}

func (p *deadlineReader) Read(b []byte) (int, error) {
	if err := p.rc.SetReadDeadline(time.Now().Add(uploadPart)); err != nil {
		return 0, fmt.Errorf("set read deadline: %w", err)
	}
	return p.r.Read(b)
}

func (c *call) writeJSON(v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("encode response: %w", err)
	}
	return c.write(b)
}
