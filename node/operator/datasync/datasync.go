// Package datasync copies the inventory to a bucket, in the layout of SSM's resource data sync.
//
// The bucket has one object for each host and inventory type, with one line of JSON for each entry.
// A pass lists when each of them was captured, and uploads those that changed since the last pass.
// Progress is kept only in memory. An upload replaces its object, so it is safe to start over.
package datasync

import (
	"context"
	"fmt"

	"fleet/node/api/client"
	"fleet/node/fleet"
)

// A Sync keeps one bucket current. It is not safe for concurrent use.
type Sync struct {
	readAs func(*fleet.Operator) *client.Client
	put    func(ctx context.Context, key string, content []byte) error

	uploaded map[string]string // capture times, by key
	pending  []report          // the rest of the current pass
}

// New returns a Sync. readAs returns a client with an operator's permissions, and put stores an object.
func New(readAs func(*fleet.Operator) *client.Client, put func(ctx context.Context, key string, content []byte) error) *Sync {
	return &Sync{readAs: readAs, put: put}
}

// Step uploads at most one object that owner may read, and reports whether the pass is complete.
// The next call then begins another pass.
func (s *Sync) Step(ctx context.Context, owner *fleet.Operator) (complete bool, _ error) {
	api := s.readAs(owner)
	if len(s.pending) == 0 {
		if err := s.beginPass(ctx, api); err != nil {
			return false, fmt.Errorf("cannot list the inventory: %w", err)
		}
		return len(s.pending) == 0, nil
	}

	if err := s.upload(ctx, api, s.pending[0]); err != nil {
		// The host or type may be gone by now, so the retry lists them again.
		s.pending = nil
		return false, err
	}
	s.pending = s.pending[1:]
	return len(s.pending) == 0, nil
}

// beginPass finds the reports to upload, and forgets those that no longer exist.
func (s *Sync) beginPass(ctx context.Context, api *client.Client) error {
	reports, err := listReports(ctx, api)
	if err != nil {
		return err
	}

	current := map[string]string{}
	for _, r := range reports {
		if s.uploaded[r.key()] == r.captured {
			current[r.key()] = r.captured
		} else {
			s.pending = append(s.pending, r)
		}
	}
	s.uploaded = current
	return nil
}

func (s *Sync) upload(ctx context.Context, api *client.Client, r report) error {
	content, found, err := r.read(ctx, api)
	if err != nil {
		return fmt.Errorf("cannot read %s of %s: %w", r.schema.Name, r.host, err)
	}
	if !found {
		return nil
	}

	if err := s.put(ctx, r.key(), content); err != nil {
		return err
	}
	s.uploaded[r.key()] = r.captured
	return nil
}
