package s3export

import (
	"context"
	"fmt"
	"io"

	"fleet/node/fleet"
	"fleet/node/protocol/sessioncast"
	"fleet/node/system/outbound"
)

// Recording uploads the recording of the session that an EndSession line names, as
// recordings/SESSION.rec. It stays encrypted to the auditors.
func (u *Uploader) Recording(ctx context.Context, r *fleet.AuditRecord) error {
	id, err := fleet.ParseCommandID(r.Target)
	if err != nil {
		return rejectf("audit line %d names no session: %w", r.Seq, err)
	}
	found, err := u.host.Sessions(ctx, &fleet.ListSessionSummariesRequest{Prefix: string(id), MaxResults: 1})
	if err != nil {
		return wrapUnreadable(err)
	}

	recorded := ""
	complete := false
	if len(found.Sessions) > 0 {
		s := &found.Sessions[0]
		recorded = s.Recorded
		complete = s.Recorded == fleet.RecordedYes && s.Ending != "" // only the host reports an ending
	}
	if recorded == fleet.RecordedNo {
		return nil
	}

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
	switch {
	case fleet.KindOf(err) != fleet.NotFound:
		return err
	case recorded == "": // the session never opened
		return nil
	case len(found.Unanswered) > 0:
		return wrapUnreadable(fmt.Errorf("cannot read the recording of session %s: a voter is unreachable", id))
	}
	return rejectf("cannot upload the recording of session %s: no voter has it", id)
}
