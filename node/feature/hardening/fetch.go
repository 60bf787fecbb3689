package hardening

import (
	"context"
	"fmt"
	"slices"

	"fleet/node/feature/filestore"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/system/digestfile"
)

// storedFile refers to content or a tailoring file on the voters.
type storedFile struct {
	name   string
	sha256 string // if set, the checksum that the file must have
}

// fetchFiles downloads the files of a scan, and returns their SHA-256s. Content can run scripts as
// root, so only files that the required number of voters list as hardening content are used.
func (p *Part) fetchFiles(ctx context.Context, o order) (content, tailoring string, _ error) {
	stored, err := filestore.AskVoters(ctx, p.host, rpc.MethodStoredSets, &rpc.Empty{})
	if err != nil {
		return "", "", fleet.Errorf(fleet.Unavailable, "cannot ask the voters for the content: %v", err)
	}

	content, err = p.fetch(ctx, o.content, stored.Sets)
	if err == nil && o.tailoring.name != "" {
		tailoring, err = p.fetch(ctx, o.tailoring, stored.Sets)
	}
	return content, tailoring, err
}

func (p *Part) fetch(ctx context.Context, want storedFile, sets []rpc.StoredSet) (string, error) {
	i := slices.IndexFunc(sets, func(set rpc.StoredSet) bool { return set.Type == fleet.HardeningContentType && set.Name == want.name })
	if i < 0 {
		return "", fleet.Errorf(fleet.NotFound, "there is no stored content %.120q: see fleet hardening content ls", want.name)
	}

	sha256, err := p.download(ctx, want, sets[i])
	if fleet.KindOf(err) == fleet.NotFound {
		// Drop the kind NotFound, which scanProfile would take for a misspelled name.
		return "", fmt.Errorf("no voter has the file %s: store it again with fleet hardening content put", want.name)
	}
	return sha256, err
}

// download copies the only file of a set to this host, unless it is cached, and returns its SHA-256.
func (p *Part) download(ctx context.Context, want storedFile, set rpc.StoredSet) (string, error) {
	from := p.files.From(set.Stores, set.Former)
	file, err := from.Single(ctx, set.Manifest.String())
	if err != nil {
		return "", err
	}
	if want.sha256 != "" && want.sha256 != file.SHA256 {
		return "", fmt.Errorf("%s has the SHA-256 %s, not %s", want.name, file.SHA256, want.sha256)
	}

	cached, _ := digestfile.Identify(p.path(file.SHA256)) //nolint:errcheck // then it is not cached
	if cached == file {
		return file.SHA256, nil
	}
	return file.SHA256, from.Download(ctx, file, p.path(file.SHA256))
}
