package pkgmanager

// A host without access to its repositories gets copies of their metadata from a peer, and has dnf
// verify those copies.
//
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
	needRemoteKeys := s.copiesWithRemoteKeys()

	// Try rpm's keys first, because an unreachable URL can take minutes to fail.
	var keysErr error
	if len(needRemoteKeys) > 0 {
		keysErr = s.verifyWithImportedKeys(ctx, needRemoteKeys)
		if keysErr == nil {
			return nil
		}
	}

	// Otherwise use the keys that the host has configured, even if dnf must download them.
	err := s.View().UpdateLists(ctx)
	if err == nil {
		return nil
	}
	if keysErr != nil {
		err = fmt.Errorf("%w; if this host cannot download the key of %s, add it with rpm --import (with rpm's keys: %w)",
			err, strings.Join(needRemoteKeys, " or "), keysErr)
	}
	return fmt.Errorf("its indexes failed verification: %w", err)
}

// copiesWithRemoteKeys returns the IDs of the copies for whose metadata dnf would download a key.
func (s *dnfSharer) copiesWithRemoteKeys() (ids []string) {
	config := s.allSections() // dnf's settings, by section and key
	for _, dir := range s.copies() {
		id := filepath.Base(dir)

		// The section [main] has the default for all repositories.
		ownSetting := config[[2]string{configuredID(id), "repo_gpgcheck"}]
		defaultSetting := config[[2]string{"main", "repo_gpgcheck"}]
		setting := cmp.Or(ownSetting, defaultSetting)

		checksMetadata := slices.Contains([]string{"1", "yes", "true", "on"}, strings.ToLower(setting))
		if checksMetadata && slices.ContainsFunc(s.keyURLs(id), isRemote) {
			ids = append(ids, id)
		}
	}
	return ids
}

// configuredID returns the repository whose settings apply to a copy. A copy of older metadata has an
// ID such as "baseos-fleet-old-1", which is not in dnf's configuration, and uses those of "baseos".
func configuredID(copyID string) string {
	id, _, _ := strings.Cut(copyID, oldRepo)
	return id
}

// keyURLs returns the URLs in the gpgkey setting that applies to a copy.
func (s *dnfSharer) keyURLs(id string) []string {
	config := s.allSections()
	return exportspec.SplitURLs(config[[2]string{configuredID(id), "gpgkey"}])
}

func isRemote(url string) bool { return !strings.HasPrefix(url, "file:") }

// verifyWithImportedKeys loads all copies into dnf's cache. For those in ids, rpm's keys replace the
// remote ones. Later runs of dnf find the keys in its cache.
func (s *dnfSharer) verifyWithImportedKeys(ctx context.Context, ids []string) error {
	keys, err := s.importedKeys(ctx)
	if err != nil {
		return err
	}
	if keys == "" {
		return errors.New("there are none") // verify puts "with rpm's keys: " before it
	}
	path := s.dir + "/imported-keys.asc"
	if err := os.WriteFile(path, []byte(keys), 0o644); err != nil {
		return err
	}

	// rebuildOptions resets s.Options, the extra arguments of dnf, to those that select the copies.
	// The second reset removes the keys again, so that packages are checked as the host has configured.
	s.rebuildOptions()
	defer s.rebuildOptions()

	options := s.Options["dnf"]
	for _, id := range ids {
		urls := slices.DeleteFunc(s.keyURLs(id), isRemote)
		urls = append(urls, "file://"+path)
		options = append(options, "--setopt="+id+".gpgkey="+strings.Join(urls, ","))
	}
	s.Options = map[string][]string{"dnf": options, "dnf5": options}
	return s.manager.UpdateLists(ctx) // s.View() would reset the options
}
