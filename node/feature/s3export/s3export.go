// Package s3export copies command output and session recordings to the bucket of a notification.
//
// Each call is one attempt, and repeating it replaces the same objects. The error is a
// rejected *sinks.Error only if the content is gone for good, and an unreadable one if the
// content may return. node/feature/notifier checks permissions and retries.
package s3export

import (
	"context"
	"errors"
	"fmt"
	"io"

	"fleet/node/command/runcmd"
	"fleet/node/feature/sinks"
	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// Host is the voter that uploads.
type Host interface {
	Store() *state.Store
	History(ctx context.Context, c *fleet.Command) ([]fleet.Invocation, error)
	Detail(ctx context.Context, c *fleet.Command, row *fleet.Invocation) (*runcmd.Detail, error)
	Blob(ctx context.Context, host fleet.NodeID, d fleet.Digest) (io.ReadCloser, error)
	MasksOutput(host fleet.NodeID) bool
	GrantedSecrets(host fleet.NodeID) ([][]byte, error)
	Sessions(ctx context.Context, q *fleet.ListSessionSummariesRequest) (*fleet.ListSessionSummariesResult, error)
	CompleteRecording(ctx context.Context, id fleet.CommandID, to io.Writer) error
}

// Uploader uploads to one bucket. It is safe for concurrent use.
type Uploader struct {
	host   Host
	bucket *sinks.Bucket
}

// New returns the uploader of a notification with an S3 sink. It opens no connection.
func New(h Host, cfg sinks.Config) (*Uploader, error) {
	bucket, err := sinks.NewBucket(cfg)
	if err != nil {
		return nil, err
	}
	return &Uploader{host: h, bucket: bucket}, nil
}

// Close ends idle connections.
func (u *Uploader) Close() { u.bucket.Close() }

func rejectf(format string, args ...any) error {
	return &sinks.Error{Err: fmt.Errorf(format, args...), Rejected: true}
}

// wrapUnreadable wraps a failure to read the content in a *sinks.Error with Unreadable set. It
// returns nil and existing *sinks.Error values unchanged.
func wrapUnreadable(err error) error {
	if _, marked := errors.AsType[*sinks.Error](err); marked || err == nil {
		return err
	}
	return &sinks.Error{Err: err, Unreadable: true}
}
