package commandapi

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode/utf8"

	"fleet/node/api/apicall"
	"fleet/node/api/client"
	"fleet/node/api/respond"
	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/ssm"
)

// Markers that SSM adds to truncated output.
const (
	cutMark       = "--output truncated--"
	errorRule     = "\n----------ERROR-------\n"
	cutMarkStdout = "\n---Output truncated---"
	cutMarkStderr = "\n---Error truncated----"
)

// findStep returns the named step. The name may be empty if there is only one step.
func findStep(d *runcmd.Detail, name string) (*runcmd.StepDetail, error) {
	if name == "" && len(d.Steps) == 1 {
		return &d.Steps[0], nil
	}
	var names []string
	for i := range d.Steps {
		if d.Steps[i].Name == name {
			return &d.Steps[i], nil
		}
		names = append(names, d.Steps[i].Name)
	}
	return nil, fleet.CodeErrorf(fleet.Invalid, ssm.InvalidPluginName, "specify one of the steps: %s", strings.Join(names, ", "))
}

// open returns a reader for the stored part of a stream.
func (h *Handlers) open(ctx context.Context, host fleet.NodeID, s *runcmd.StreamDetail) (io.ReadCloser, error) {
	if s.Blob.IsZero() {
		return io.NopCloser(strings.NewReader(string(s.Inline))), nil
	}
	return h.StateWriter.Blob(ctx, host, s.Blob)
}

// readStreamHead reads at most limit bytes of a stream.
func (h *Handlers) readStreamHead(ctx context.Context, host fleet.NodeID, s *runcmd.StreamDetail, limit int) ([]byte, error) {
	r, err := h.open(ctx, host, s)
	if err != nil {
		return nil, err
	}
	b, err := bounded.Excerpt(r, int64(limit))
	if err = errors.Join(err, r.Close()); err != nil {
		return nil, fmt.Errorf("read output: %w", err)
	}
	return b, nil
}

// streamText returns the first limit characters of a stream, and whether there are more.
func (h *Handlers) streamText(ctx context.Context, host fleet.NodeID, s *runcmd.StreamDetail,
	limit int) (text string, more bool, err error) {
	b, err := h.readStreamHead(ctx, host, s, limit*utf8.UTFMax)
	if err != nil {
		return "", false, err
	}

	valid := string([]rune(string(b))) // each invalid byte becomes U+FFFD
	text, cut := firstRunes(valid, limit)
	return text, cut || uint64(len(b)) < s.Total, nil
}

// cutText is like streamText but appends SSM's truncation marker, which counts toward the limit.
func (h *Handlers) cutText(ctx context.Context, host fleet.NodeID, s *runcmd.StreamDetail, limit int) (string, error) {
	text, more, err := h.streamText(ctx, host, s, limit)
	if err != nil {
		return "", err
	}
	if !more {
		return text, nil
	}
	text, _ = firstRunes(text, limit-len(cutMark))
	return text + cutMark, nil
}

// firstRunes returns the first n characters of s, and whether there are more.
func firstRunes(s string, n int) (string, bool) {
	for i := range s {
		if n == 0 {
			return s[:i], true
		}
		n--
	}
	return s, false
}

// joinOutput combines a step's stdout and stderr as SSM does, in at most MaxPluginOutput
// characters. If both are too long, each gets half; if one is short, the other gets the rest.
func joinOutput(stdout, stderr string) string {
	if stderr == "" {
		return cutTo(stdout, ssm.MaxPluginOutput, cutMarkStdout)
	}

	room := ssm.MaxPluginOutput - len(errorRule)
	out, errs := utf8.RuneCountInString(stdout), utf8.RuneCountInString(stderr)
	outRoom := room / 2
	switch {
	case out+errs <= room, out <= room/2:
		outRoom = out
	case errs <= room/2:
		outRoom = room - errs
	}
	return cutTo(stdout, outRoom, cutMarkStdout) + errorRule + cutTo(stderr, room-outRoom, cutMarkStderr)
}

// cutTo truncates s to limit characters, ending it with mark if anything was removed.
func cutTo(s string, limit int, mark string) string {
	if whole, cut := firstRunes(s, limit); !cut {
		return whole
	}
	s, _ = firstRunes(s, max(0, limit-len(mark)))
	return s + mark
}

func outputError(err error) string {
	return "the output cannot be read now: " + respond.Public(err).Message
}

// GetCommandOutput streams the bytes of one stream of one step.
func (h *Handlers) GetCommandOutput(ctx context.Context, c *apicall.Call, req *fleet.GetCommandOutputRequest) error {
	if err := c.ReadScope(ctx); err != nil {
		return err
	}
	r, err := h.findOutput(ctx, c.Scope, c.Scope.Store, string(req.CommandId), string(req.InstanceId))
	if err != nil {
		return err
	}
	if req.SoFar && r.running() {
		return h.sendOutputSoFar(ctx, c, r, req)
	}

	detail, err := h.StateWriter.Detail(ctx, r.cmd, r.inv)
	if err != nil {
		return err
	}
	if detail == nil {
		text := "there is no output: the command is " + r.inv.State.Details() + " on this node"
		if r.inv.Reason != "" {
			text += ": " + r.inv.Reason
		}
		return fleet.Errorf(fleet.NotFound, "%s", text)
	}

	streams, err := selectStreams(detail, req)
	if err != nil {
		return err
	}
	var total uint64
	for _, s := range streams {
		total += s.Total
	}

	for _, s := range streams {
		src, err := h.open(ctx, r.node(), s)
		if err != nil {
			return err
		}
		c.Writer.Header().Set("Content-Type", "application/octet-stream") // set only now that the response cannot be an error
		c.Writer.Header().Set(client.TotalHeader, strconv.FormatUint(total, 10))
		if len(streams) == 1 {
			c.Writer.Header().Set(client.DigestHeader, s.Digest.String())
		}
		if err := errors.Join(c.Copy(src), src.Close()); err != nil {
			return err
		}
	}
	return nil
}

// selectStreams returns the requested stream of the named step, or of every step.
func selectStreams(detail *runcmd.Detail, req *fleet.GetCommandOutputRequest) ([]*runcmd.StreamDetail, error) {
	steps := detail.Steps
	if req.StepName != "" {
		step, err := findStep(detail, req.StepName)
		if err != nil {
			return nil, err
		}
		steps = []runcmd.StepDetail{*step}
	}

	var streams []*runcmd.StreamDetail
	for i := range steps {
		switch req.Stream {
		case "", fleet.StreamStdout:
			streams = append(streams, &steps[i].Stdout)
		case fleet.StreamStderr:
			streams = append(streams, &steps[i].Stderr)
		default:
			return nil, errUnknownStream(req.Stream)
		}
	}
	return streams, nil
}

func errUnknownStream(name string) error {
	return fleet.Errorf(fleet.Invalid, "the stream must be %s or %s, not %.40q", fleet.StreamStdout, fleet.StreamStderr, name)
}
