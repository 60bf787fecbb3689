package advisories

import (
	"context"
	"fmt"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/spec/advisory"
)

// maxVersion limits the length of a version, and so the cost of comparing it.
const maxVersion = 256

// answerMissingFixes tells a host which fixes its packages lack. Importing advisories is optional, so
// it is no problem if a release has none.
func (l *Library) answerMissingFixes(ctx context.Context, _ identity.Peer, req *rpc.MissingFixesRequest) (*rpc.FixesResponse, error) {
	store, err := l.voter.Read(ctx)
	if err != nil {
		return nil, err
	}
	release := advisory.Release(req.Release)
	if importedSets(store)[release] == nil {
		return new(rpc.FixesResponse), nil
	}

	// Old data is still true, and FleetWarnings reports its age.
	data, problem := l.Data(ctx, store, release)
	if data == nil {
		return &rpc.FixesResponse{Problem: problem, Imported: true}, nil
	}
	resp := missingFixes(data, req.Installed)
	resp.Imported = true
	return resp, nil
}

// missingFixes returns the versions that fix a CVE of some source packages, each with one of its CVEs.
// It examines a package only once, so that no request costs more than one pass over the data.
func missingFixes(data *advisory.Data, installed []rpc.SourceVersion) *rpc.FixesResponse {
	resp := new(rpc.FixesResponse)
	anyCVE := func(string) bool { return true }
	examined := map[string]bool{}
	for _, s := range installed {
		if len(s.Version) > maxVersion {
			return &rpc.FixesResponse{Problem: fmt.Sprintf("the version of %.64q is too long", s.Source)}
		}
		if examined[s.Source] {
			continue
		}
		examined[s.Source] = true

		listed := map[string]bool{}
		pkg := advisory.Package{Name: s.Source, Version: s.Version, Source: s.Source, SourceVersion: s.Version}
		for _, finding := range data.Match(pkg, nil, anyCVE) {
			if finding.Status == fleet.FixAvailable && !listed[finding.Fixed] {
				listed[finding.Fixed] = true
				resp.Fixes = append(resp.Fixes, rpc.Fix{ID: finding.CVE, Source: s.Source, Fixed: finding.Fixed})
			}
		}
	}

	if len(resp.Fixes) > maxFixes {
		resp.Fixes = resp.Fixes[:maxFixes]
		resp.Problem = fmt.Sprintf("this host lacks more than %d fixes: patch it, and scan again", maxFixes)
	}
	return resp
}
