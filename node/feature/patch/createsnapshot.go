package patch

// The action fleet:createSnapshot runs an export on a peer, into its store.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/spec/fileset"
)

// SnapshotOrder is the stored file that the action reads.
type SnapshotOrder struct {
	ExportOptions
	Request json.RawMessage `json:"Request"`
}

// SnapshotCreated is what the action prints.
type SnapshotCreated struct {
	Manifest string   `json:"Manifest"`
	Size     int64    `json:"Size"`
	Notes    []string `json:"Notes,omitempty"`

	// OriginsChecked is false on a peer before release 0.5.0, which ignores KnownOnly.
	OriginsChecked bool `json:"OriginsChecked,omitempty"`

	// Unfamiliar is set instead of Manifest if KnownOnly stopped the export.
	Unfamiliar []string `json:"Unfamiliar,omitempty"`
}

func (p *Part) createSnapshot(ctx context.Context, t *runcmd.Task) error {
	text, _ := t.Step.Inputs["order"].(string) //nolint:errcheck // absent is invalid
	digest, err := fleet.ParseDigest(text)
	if err != nil {
		return err
	}
	b, err := p.files.From().Bytes(ctx, digest, MaxRequest)
	var order SnapshotOrder
	if err == nil {
		err = json.Unmarshal(b, &order)
	}
	if err != nil {
		return fmt.Errorf("cannot read the order: %w", err)
	}
	request, err := ParseRequest(order.Request)
	if err != nil {
		return err
	}

	held := request.Held()
	x := &Export{
		ExportOptions: order.ExportOptions,
		Request:       request,
		Progress:      func(text string) { fmt.Fprintln(t.Stderr, text) },
		Has:           func(f fileset.File) bool { return held[f] != "" || p.files.Has(f) },
		Save:          p.storeFile,
		Root:          p.root,
	}
	files, err := x.Run(ctx)
	if unfamiliar, ok := errors.AsType[*UnfamiliarError](err); ok {
		return json.NewEncoder(t.Stdout).Encode(SnapshotCreated{OriginsChecked: true, Unfamiliar: unfamiliar.URLs})
	}
	if hint := fleet.HintOf(err); hint != "" {
		return fmt.Errorf("%w; %s", err, hint)
	}
	if err != nil {
		return err
	}

	manifest := fileset.NewManifest(files)
	kept, err := p.files.Keep(manifest)
	if err != nil {
		return err
	}
	created := SnapshotCreated{Manifest: kept.String(), Size: manifest.Size(), Notes: x.Notes, OriginsChecked: true}
	return json.NewEncoder(t.Stdout).Encode(created)
}

// storeFile copies the file at path into this host's store.
func (p *Part) storeFile(f fileset.File, path string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(p.files.Save(f, file), file.Close())
}
