package pkgmanager

// With repo_gpgcheck, dnf verifies metadata with a keyring in its cache, which it fills from the
// repository's gpgkey. Vendors often put a URL there, which an isolated host cannot reach. The key
// must not come from the peer, whose files it verifies. Instead, dnf is given the keys in the rpm
// database, which the host already trusts to sign its packages.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/spec/exportspec"
)

// verify has dnf load the local copies into its cache, which checks them.
func (s *dnfSharer) verify(ctx context.Context) error {
	ids := s.copiesWithRemoteKeys()

	// Try rpm's keys first, because an unreachable URL can take minutes to fail.
	var keysErr error
	if len(ids) > 0 {
		keysErr = s.verifyWithImportedKeys(ctx, ids)
		if keysErr == nil {
			return nil
		}
	}

	err := s.View().UpdateLists(ctx)
	if err == nil {
		return nil
	}
	if keysErr != nil {
		err = fmt.Errorf("%w; if this host cannot download the key of %s, add it with rpm --import (with rpm's keys: %w)",
			err, strings.Join(ids, " or "), keysErr)
	}
	return fmt.Errorf("its indexes failed verification: %w", err)
}

// copiesWithRemoteKeys returns the IDs of the copies for whose metadata dnf would download a key.
func (s *dnfSharer) copiesWithRemoteKeys() (ids []string) {
	config := s.allSections()
	for _, dir := range s.copies() {
		id := filepath.Base(dir)
		original, _, _ := strings.Cut(id, oldRepo)

		setting := cmp.Or(config[[2]string{original, "repo_gpgcheck"}], config[[2]string{"main", "repo_gpgcheck"}])
		checksMetadata := slices.Contains([]string{"1", "yes", "true", "on"}, strings.ToLower(setting))
		if checksMetadata && slices.ContainsFunc(s.keyURLs(id), isRemote) {
			ids = append(ids, id)
		}
	}
	return ids
}

// keyURLs returns the gpgkey of a repository, or of the original of an earlier copy.
func (s *dnfSharer) keyURLs(id string) []string {
	original, _, _ := strings.Cut(id, oldRepo)
	return exportspec.SplitURLs(s.allSections()[[2]string{original, "gpgkey"}])
}

func isRemote(url string) bool { return !strings.HasPrefix(url, "file:") }

// verifyWithImportedKeys loads the copies with rpm's keys in place of the remote keys of some. Later
// runs of dnf find the keys in its cache.
func (s *dnfSharer) verifyWithImportedKeys(ctx context.Context, ids []string) error {
	keys, err := s.importedKeys(ctx)
	if err != nil {
		return err
	}
	if keys == "" {
		return errors.New("there are none")
	}
	path := s.dir + "/imported-keys.asc"
	if err := os.WriteFile(path, []byte(keys), 0o644); err != nil {
		return err
	}

	s.rebuildOptions()
	defer s.rebuildOptions() // packages are checked as the host has configured it
	options := s.Options["dnf"]
	for _, id := range ids {
		urls := slices.DeleteFunc(s.keyURLs(id), isRemote)
		urls = append(urls, "file://"+path)
		options = append(options, "--setopt="+id+".gpgkey="+strings.Join(urls, ","))
	}
	s.Options = map[string][]string{"dnf": options, "dnf5": options}
	return s.manager.UpdateLists(ctx)
}
