package sinks

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"fleet/node/system/outbound"
)

// Bucket stores objects below the location of an S3 sink. It is safe for concurrent use.
type Bucket struct{ s3 *outbound.S3 }

// NewBucket returns the bucket of a notification. It opens no connection.
func NewBucket(cfg Config) (*Bucket, error) {
	if cfg.S3 == nil {
		return nil, fmt.Errorf("notification %s has no S3 sink", cfg.Name)
	}
	client, err := cfg.route().HTTPClient()
	if err != nil {
		return nil, err
	}

	s3, err := outbound.NewS3(outbound.S3Config{
		Location:  cfg.S3.Location,
		Endpoint:  cfg.S3.Endpoint,
		Region:    cfg.S3.Region,
		AccessKey: cfg.S3.AccessKey,
		SecretKey: cfg.S3.SecretKey,
	}, client)
	if err != nil {
		return nil, err
	}
	return &Bucket{s3}, nil
}

func newS3(cfg Config) (Sink, error) {
	b, err := NewBucket(cfg)
	if err != nil {
		return nil, err
	}
	return b, nil
}

// Put stores an object whose key is relative to the location.
func (b *Bucket) Put(ctx context.Context, o outbound.S3Object) error {
	if prefix := strings.Trim(b.s3.Key, "/"); prefix != "" {
		o.Key = prefix + "/" + o.Key
	}
	err := b.s3.Put(ctx, o)
	if refusal := new(outbound.S3Error); errors.As(err, &refusal) && refusal.Permanent() {
		return &Error{Err: err, Rejected: true}
	}
	return err
}

// Send stores the events as JSON lines. The key depends only on the events, so a repeated
// message replaces its own object.
func (b *Bucket) Send(ctx context.Context, m *Message) error {
	first, err := time.Parse(time.RFC3339, m.Events[0].Time)
	if err != nil {
		return &Error{Err: fmt.Errorf("event %s: %w", m.Events[0].ID, err), Rejected: true}
	}
	ids := sha256.New()
	for i := range m.Events {
		fmt.Fprintln(ids, m.Events[i].ID)
	}

	return b.Put(ctx, outbound.S3Object{
		Key:         fmt.Sprintf("events/%s-%x.jsonl", first.UTC().Format("2006/01/02/20060102T150405Z"), ids.Sum(nil)[:12]),
		ContentType: "application/x-ndjson",
		Write: func(w io.Writer) error {
			lines := json.NewEncoder(w)
			lines.SetEscapeHTML(false)
			for i := range m.Events {
				if err := lines.Encode(&m.Events[i]); err != nil {
					return err
				}
			}
			return nil
		},
	})
}

// Close ends idle connections.
func (b *Bucket) Close() { b.s3.Close() }
