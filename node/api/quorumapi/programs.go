package quorumapi

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/api/client"
	"fleet/node/fleet"
)

// uploadPart is the read timeout for each chunk of an uploaded binary.
const uploadPart = 30 * time.Second

// DescribeProgram reports on this host only, so it needs no quorum.
func (h *Handlers) DescribeProgram(_ context.Context, c *apicall.Call, req *fleet.DescribeProgramRequest) error {
	d, err := fleet.ParseDigest(req.Digest)
	if err != nil {
		return err
	}
	return c.WriteJSON(fleet.DescribeProgramResult{Digest: req.Digest, Here: h.StateWriter.HasProgram(d)})
}

// PutProgram receives an uploaded binary.
func (h *Handlers) PutProgram(ctx context.Context, c *apicall.Call) error {
	d, err := fleet.ParseDigest(c.Header.Get(client.DigestHeader))
	if err != nil {
		return err
	}
	size := c.Request.ContentLength
	switch {
	case size <= 0:
		return fleet.Errorf(fleet.Invalid, "the request does not specify the size of the binary")
	case size > fleet.MaxBinary:
		return fleet.Errorf(fleet.TooLarge, "binary of %d bytes exceeds the limit of %d", size, fleet.MaxBinary)
	}

	uploadTime := client.UploadTime(size)
	ctx, cancel := context.WithTimeout(ctx, uploadTime)
	defer cancel()
	if err := c.Controller.SetWriteDeadline(time.Now().Add(uploadTime + apicall.WriteTimeout)); err != nil {
		return fmt.Errorf("set write deadline: %w", err)
	}

	// Read one extra byte, so that an oversized body is rejected instead of truncated.
	body := &deadlineReader{r: io.LimitReader(c.Request.Body, size+1), rc: c.Controller}
	copies, err := h.StateWriter.KeepProgram(ctx, d, size, body)
	if err != nil {
		return err
	}
	return c.WriteJSON(fleet.PutProgramResult{Digest: d.String(), Copies: copies})
}

// deadlineReader sets a new read deadline before each read, to disconnect stalled clients.
type deadlineReader struct {
	r  io.Reader
	rc *http.ResponseController
}

func (r *deadlineReader) Read(b []byte) (int, error) {
	if err := r.rc.SetReadDeadline(time.Now().Add(uploadPart)); err != nil {
		return 0, fmt.Errorf("set read deadline: %w", err)
	}
	return r.r.Read(b)
}
