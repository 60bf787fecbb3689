package filestore

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/spec/fileset"
)

// Plugins returns the action that completes and verifies a set before a definition names it.
func (s *Store) Plugins() runcmd.Plugins {
	return runcmd.Plugins{document.ActionKeepFiles: runcmd.RootAction(s.keepStep)}
}

func (s *Store) keepStep(ctx context.Context, t *runcmd.Task) error {
	text, _ := t.Step.Inputs["manifest"].(string) //nolint:errcheck // absent is invalid
	digest, err := fleet.ParseDigest(text)
	if err != nil {
		return err
	}
	var from []fleet.NodeID
	ids, _ := document.Strings(t.Step.Inputs["from"])
	for _, id := range ids {
		from = append(from, fleet.NodeID(id))
	}

	return s.runExclusive(ctx, func() error {
		if err := s.writeMarker(digest, pending); err != nil {
			return err
		}
		return s.fetchMissing(ctx, digest, s.From(from), s.Has)
	})
}

// Keep stores a manifest whose files were saved on this host, and keeps them for the time that
// a client needs to write a definition.
func (s *Store) Keep(m *fileset.Manifest) (fleet.Digest, error) {
	b := m.Encode()
	if _, err := fileset.ParseManifest(b); err != nil {
		return fleet.Digest{}, err
	}

	digest := fleet.Sum(b)
	saveErr := s.saveBytes(b)
	markErr := s.writeMarker(digest, pending)
	return digest, cmp.Or(saveErr, markErr)
}

func (s *Store) saveBytes(b []byte) error {
	f := fileset.File{SHA256: fleet.Sum(b).String(), Size: int64(len(b))}
	if s.Has(f) {
		return nil
	}
	return s.Save(f, bytes.NewReader(b))
}

// A marker is a file that keeps the files of a set. It holds the epoch in which a definition last
// named the set, or pending.
const (
	markerPrefix = "set-"
	pending      = "pending"
)

func (s *Store) writeMarker(manifest fleet.Digest, content string) error {
	if err := os.MkdirAll(s.path(""), 0o700); err != nil {
		return err
	}
	return private.Replace(s.path(markerPrefix+manifest.String()), []byte(content), 0o600)
}

// fetchMissing fetches the files of a set for which has is false, and records how many remain missing.
func (s *Store) fetchMissing(ctx context.Context, digest fleet.Digest, from *Fetcher, has func(fileset.File) bool) error {
	record := func(missing int) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.missing[digest] = missing
	}

	m, err := s.fetchManifest(ctx, digest, from)
	if err != nil {
		record(fleet.UnknownFiles)
		return fmt.Errorf("the list of files: %w", err)
	}

	var absent []fileset.Entry
	seen := map[fileset.File]bool{}
	for _, e := range m.Files {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if !seen[e.File] && !has(e.File) {
			absent = append(absent, e)
		}
		seen[e.File] = true
	}
	missing := len(absent)
	record(missing)

	var failure error // the first one
	for _, e := range absent {
		err := from.fetchFile(ctx, e.File, func(r io.Reader) error { return s.Save(e.File, r) })
		if err == nil {
			missing--
			record(missing)
			continue
		}
		if failure == nil {
			failure = fmt.Errorf("%s: %w", e.Name, err)
		}
		if fleet.KindOf(err) != fleet.NotFound {
			break // the next file would fail as slowly
		}
	}

	if len(absent) > missing {
		s.host.Log("files").Info("copied stored files from other hosts", "manifest", digest, "files", len(absent)-missing)
	}
	if failure != nil {
		return fmt.Errorf("%d of %d files are missing; %w", missing, len(seen), failure)
	}
	return private.SyncDir(s.path(""))
}

// fetchManifest returns a manifest, and stores it on this host if it is valid.
func (s *Store) fetchManifest(ctx context.Context, digest fleet.Digest, from *Fetcher) (*fileset.Manifest, error) {
	b, err := from.Bytes(ctx, digest, fileset.MaxManifest)
	if err != nil {
		return nil, err
	}
	m, err := fileset.ParseManifest(b)
	if err != nil {
		return nil, err
	}
	return m, s.saveBytes(b)
}
