package pkgmanager

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/lib/pgpid"
	"fleet/node/system/pkgtool"
)

// leftOutFile lists the IDs of the repositories that the view leaves out. It is in the view's
// directory, because an installation uses the view again after a reboot.
const leftOutFile = "/left-out"

func (s *dnfSharer) leftOutIDs() []string {
	return strings.Fields(string(pkgtool.ReadSmall(s.dir + leftOutFile)))
}

// setLeftOut replaces the list of the repositories that the view leaves out.
func (s *dnfSharer) setLeftOut(ids []string) error {
	if err := os.MkdirAll(s.dir, 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(s.dir+leftOutFile, []byte(strings.Join(ids, "\n")), 0o644); err != nil {
		return err
	}
	s.rebuildOptions()
	return nil
}

// copies returns the directories of the repositories in the view.
func (s *dnfSharer) copies() []string {
	leftOut := s.leftOutIDs()
	return slices.DeleteFunc(pkgtool.MatchingFiles(s.dir+"/repos/*"), func(dir string) bool {
		return slices.Contains(leftOut, filepath.Base(dir))
	})
}

// importUsableRepos fills the view with the repositories that pass verification, and returns a
// LeftOutError for any others. dnf stops at the first bad repository, so each is tried alone.
func (s *dnfSharer) importUsableRepos(ctx context.Context, get IndexGetter, names map[string]string) error {
	ids := slices.Sorted(maps.Keys(names))
	leftOut := new(LeftOutError)
	var unusable []string
	for i, id := range ids {
		others := slices.Concat(ids[:i], ids[i+1:])
		if err := s.setLeftOut(others); err != nil {
			return err
		}
		if err := s.importRepo(ctx, get, id, names[id]); err != nil {
			leftOut.add(err)
			unusable = append(unusable, id)
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}

	if err := s.setLeftOut(unusable); err != nil {
		return err
	}
	if len(unusable) == 0 {
		return nil
	}
	return leftOut
}

// importRepo copies and verifies the only repository that is not left out.
func (s *dnfSharer) importRepo(ctx context.Context, get IndexGetter, id, name string) error {
	dir := copyBase(s.dir + "/repos/" + id)
	_, found, err := placeRepo(ctx, get, name, dir)
	if err != nil {
		return fmt.Errorf("cannot read the repository %s: %w", id, err)
	}
	if !found {
		return notInSnapshotError{id}
	}

	verifyErr := s.verify(ctx)
	if verifyErr == nil {
		return nil
	}

	// dnf reports a bad signature without the key's ID.
	signers := pgpid.Signers(pkgtool.ReadSmall(dir + repomdPath + ".asc"))
	if key := s.missingKey(ctx, signers); key != "" {
		return errUnverified(id, &KeyError{Subject: "it", ID: key})
	}
	return fmt.Errorf("repository %s: %w", id, verifyErr)
}

// UpdateUsableLists downloads the metadata. It disables the repositories that fail, and returns
// their errors by ID.
func (im *DnfImitation) UpdateUsableLists(ctx context.Context) (map[string]error, error) {
	err := im.UpdateLists(ctx)
	if err == nil || len(im.ids) == 0 {
		return nil, err
	}

	// dnf stops at the first bad repository, so try each alone.
	failures := map[string]error{}
	options := im.Options["dnf"]
	for _, id := range im.ids {
		if err := im.Do(ctx, im.command("-y", "--repo="+id, "makecache")...); err != nil {
			failures[id] = err
			options = append(options, "--setopt="+id+".enabled=0")
		}
	}

	im.Options = map[string][]string{"dnf": options, "dnf5": options}
	return failures, im.UpdateLists(ctx)
}
