package patch

// The action fleet:createSnapshot runs an export on a peer, into its store.

import (
	"compress/gzip"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/fileset"
	"fleet/node/system/pkgexport"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

func (p *Part) createSnapshot(ctx context.Context, t *runcmd.Task) error {
	text, _ := t.Step.Inputs["order"].(string) //nolint:errcheck // absent is invalid
	digest, err := fleet.ParseDigest(text)
	if err != nil {
		return err
	}
	b, err := p.files.From().Bytes(ctx, digest, exportspec.MaxRequest)
	var order exportspec.SnapshotOrder
	if err == nil {
		err = json.Unmarshal(b, &order)
	}
	if err != nil {
		return fmt.Errorf("cannot read the order: %w", err)
	}
	request, err := exportspec.ParseRequest(order.Request)
	if err != nil {
		return err
	}

	held := request.Held()
	x := &pkgexport.Export{
		ExportOptions: order.ExportOptions,
		Request:       request,
		Progress:      func(text string) { fmt.Fprintln(t.Stderr, text) },
		Has:           func(f fileset.File) bool { return held[f] != "" || p.files.Has(f) },
		Save:          p.storeFile,
		Root:          p.root,
	}
	files, err := x.Run(ctx)
	if unfamiliar, ok := errors.AsType[*exportspec.UnfamiliarError](err); ok {
		return json.NewEncoder(t.Data()).Encode(exportspec.SnapshotCreated{OriginsChecked: true, Unfamiliar: unfamiliar.URLs})
	}
	if err != nil {
		return withNotesAndHint(err, x.Notes)
	}

	manifest := fileset.NewManifest(files)
	kept, err := p.files.Keep(manifest)
	if err != nil {
		return err
	}
	created := exportspec.SnapshotCreated{
		Manifest:       kept.String(),
		Size:           manifest.Size(),
		Notes:          x.Notes,
		Incomplete:     x.Incomplete,
		OriginsChecked: true,
	}
	return json.NewEncoder(t.Data()).Encode(created)
}

// withNotesAndHint completes the error of an export, since only its text reaches the client.
func withNotesAndHint(err error, notes []string) error {
	for _, note := range notes {
		err = fmt.Errorf("%w; %s", err, note)
	}
	if hint := fleet.HintOf(err); hint != "" {
		return fmt.Errorf("%w; %s", err, hint)
	}
	return err
}

// storeFile copies the file at path into this host's store.
func (p *Part) storeFile(f fileset.File, path string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(p.files.Save(f, file), file.Close())
}

// describeStep runs fleet:describePackages, which prints the host's part of a request.
func (p *Part) describeStep(ctx context.Context, t *runcmd.Task) error {
	d, err := pkgmanager.Describe(ctx, &pkgtool.Tools{Log: io.Discard, Root: p.root})
	if err != nil {
		return err
	}

	text := base64.NewEncoder(base64.StdEncoding, t.Data())
	z := gzip.NewWriter(text)
	return errors.Join(json.NewEncoder(z).Encode(d), z.Close(), text.Close())
}
