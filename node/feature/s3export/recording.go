package s3export

import (
	"context"
	"fmt"
	"io"

	"fleet/node/fleet"
	"fleet/node/protocol/sessioncast"
	"fleet/node/system/outbound"
)

// Recording uploads the recording of a session as recordings/SESSION.rec. r is the session's
// EndSession line in the audit trail. The recording stays encrypted to the auditors' keys.
func (u *Uploader) Recording(ctx context.Context, r *fleet.AuditRecord) error {
	id, err := fleet.ParseCommandID(r.Target)
	if err != nil {
		return rejectf("audit line %d names no session: %w", r.Seq, err)
	}
	found, err := u.host.Sessions(ctx, &fleet.ListSessionSummariesRequest{Prefix: string(id), MaxResults: 1})
	if err != nil {
		return wrapUnreadable(err)
	}

	var summary fleet.SessionSummary // zero if no voter returned one
	if len(found.Sessions) > 0 {
		summary = found.Sessions[0]
	}
	if summary.Recorded == fleet.RecordedNo {
		return nil
	}

	// Ending is set only by the session's host. Without it, the host may not have sent everything.
	complete := summary.Recorded == fleet.RecordedYes && summary.Ending != ""

	err = u.bucket.Put(ctx, outbound.S3Object{
		Key:         "recordings/" + string(id) + ".rec",
		ContentType: "application/octet-stream",
		Write: func(w io.Writer) error {
			if err := u.host.CompleteRecording(ctx, id, w); err != nil {
				return wrapUnreadable(err)
			}
			if !complete {
				return nil // without the end marker, readers report that the end may be missing
			}
			return sessioncast.WriteEnd(w)
		},
	})
	if fleet.KindOf(err) != fleet.NotFound {
		return err // nil if the upload succeeded
	}

	// The recording was not found. The caller retries an unreadable one, but not a rejected one.
	switch {
	case len(found.Unanswered) > 0: // those voters may have both the summary and the recording
		return wrapUnreadable(fmt.Errorf("cannot read the recording of session %s: a voter is unreachable", id))
	case summary.Recorded == "": // the session never opened, so there is nothing to upload
		return nil
	}
	return rejectf("cannot upload the recording of session %s: no voter has it", id)
}
