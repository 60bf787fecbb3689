package recordings

import (
	"context"
	"io"
	"slices"
	"testing"
	"time"

	"fleet/node/peer/rpc"
)

// The end of a session starts its upload, so voters need the recording first.
func TestSpoolReportsTheEndAfterTheRecording(t *testing.T) {
	for _, refusal := range []error{nil, io.ErrClosedPipe} {
		var sent []string
		s := OpenSpool(t.TempDir(), func(_ context.Context, r *rpc.SessionReport) error {
			if sent = append(sent, string(r.Sealed)); len(r.Sealed) > 0 {
				return refusal
			}
			return nil
		}, time.Now, discard)
		report := emergencyReport(rootKey)
		report.Summary.Ending = AgentCrashed
		s.Put(report)
		check(s.Append(report.Summary.CommandId, 0, []byte("chunk")))
		if done := s.Flush(t.Context(), report.Summary.CommandId); done != (refusal == nil) || !slices.Equal(sent, []string{"chunk", ""}) {
			t.Errorf("refusal %v: done %v, sent %q", refusal, done, sent)
		}
	}
}
