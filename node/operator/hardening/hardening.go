// Package hardening stores SCAP content, scans hosts with it, and reads the results.
//
// SCAP is a standard format for security checklists. A file of it is called content, and offers
// profiles, each of which selects a set of rules. A tailoring file adds a site's own profiles. The
// voters store both kinds of files for the hosts to fetch.
package hardening

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/rmtree"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/stores"
	"fleet/node/spec/fileset"
	"fleet/node/spec/scap"
	"fleet/node/system/digestfile"
)

// Content is a stored file.
type Content struct {
	Name string `json:"Name"`
	scap.Content

	isTailoring bool // known only for a local file
}

// Contents lists the stored files.
func Contents(ctx context.Context, api *client.Client) ([]Content, error) {
	stored, err := definitions.AllReadable(ctx, api, fleet.HardeningContentType)
	if err != nil {
		return []Content{}, err
	}

	all := []Content{}
	for i := range stored {
		c, err := scap.ParseContent(stored[i].Bytes())
		if err != nil {
			return nil, fmt.Errorf("%s: %w", stored[i].Name, err)
		}
		all = append(all, Content{Name: stored[i].Name, Content: *c})
	}
	return all, nil
}

// findContent returns the stored file with a name, or nil if there is none.
func findContent(ctx context.Context, api *client.Client, name string) (*Content, error) {
	all, err := Contents(ctx, api)
	if err != nil {
		return nil, err
	}
	for i := range all {
		if all[i].Name == name {
			return &all[i], nil
		}
	}
	return nil, nil
}

// ReadContent describes a local file, which is content or a tailoring file.
func ReadContent(path string) (*Content, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	isTailoring := scap.IsTailoring(f)
	if err := f.Close(); err != nil {
		return nil, err
	}
	return readFile(path, isTailoring)
}

// readFile describes a local file of a known kind.
func readFile(path string, isTailoring bool) (*Content, error) {
	c := &Content{Name: filepath.Base(path), isTailoring: isTailoring}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	ids, err := c.readProfiles(f)
	closeErr := f.Close()
	if err := cmp.Or(err, closeErr, scap.CheckName(c.Name)); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}

	file, err := digestfile.Identify(path)
	c.SHA256 = file.SHA256
	c.Profiles = operator.Map(ids, scap.ShortID)
	return c, err // c lacks its digest after an error
}

func (c *Content) readProfiles(r io.Reader) ([]string, error) {
	if !c.isTailoring {
		return scap.Profiles(r)
	}
	tailoring, err := scap.ParseTailoring(r)
	if err != nil {
		return nil, err
	}
	return tailoring.Profiles, nil
}

// Put stores the local file that c describes.
func (c *Content) Put(ctx context.Context, api *client.Client, path string, t stores.Transfer) (changed bool, notes []string, _ error) {
	voters, err := stores.Begin(ctx, api, fleet.HardeningContentType, t)
	if err != nil {
		return false, nil, err
	}

	// Upload a copy, because voters.Put renames the file.
	dir, err := os.MkdirTemp("", "fleet-content-")
	if err != nil {
		return false, nil, err
	}
	defer rmtree.All(dir) //nolint:errcheck // it is temporary

	b, err := bounded.ReadFile(path, scap.MaxFile)
	if err != nil {
		return false, nil, err
	}
	copyPath := filepath.Join(dir, "content")
	if err := os.WriteFile(copyPath, b, 0o600); err != nil {
		return false, nil, err
	}

	// The definition refers to the uploaded file, so voters.Put calls back for its content.
	encode := func(set fleet.FileSet, file fileset.File) []byte {
		c.FileSet = set
		c.SHA256 = file.SHA256
		return c.Encode()
	}
	done, err := voters.Put(ctx, []stores.Item{{Name: c.Name, Path: copyPath, Content: encode}})
	if err != nil {
		return false, voters.Notes, err
	}
	return done[0], voters.Notes, nil
}
