package enrollment

// The root key controls the whole fleet, so it must not be stored in a host's data directory. This
// file checks that, even for paths that do not exist yet.

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"fleet/node/fleet"
)

// CheckRootKeyPath rejects a path inside the data directory.
func CheckRootKeyPath(dataDir, path string) error {
	data, err := filepath.Abs(dataDir)
	if err != nil {
		return fmt.Errorf("data directory: %w", err)
	}
	key, err := filepath.Abs(path)
	if err != nil {
		return fmt.Errorf("root key file: %w", err)
	}

	if within(resolve(data), resolve(key)) {
		return fleet.Errorf(fleet.Invalid,
			"the root key must not be in the data directory %s: anyone who stole this host would control the fleet", data).
			WithHint("specify a file outside it, preferably on removable media")
	}
	return nil
}

// maxLinks ends a loop of symbolic links.
const maxLinks = 40

// resolve follows the symbolic links in an absolute path, including dangling ones, which may
// point into the data directory that Init is about to create.
func resolve(path string) string { return resolveLinks(path, maxLinks) }

func resolveLinks(path string, links int) string {
	if real, err := filepath.EvalSymlinks(path); err == nil {
		return real
	}

	// Part of the path is missing. Resolve the parent, then follow the last element if it is a link.
	parent := filepath.Dir(path)
	if parent == path {
		return path
	}
	parent = resolveLinks(parent, links)
	path = filepath.Join(parent, filepath.Base(path))

	to, err := os.Readlink(path)
	if err != nil || links == 0 {
		return path
	}
	if !filepath.IsAbs(to) {
		to = filepath.Join(parent, to)
	}
	return resolveLinks(to, links-1)
}

func within(dir, path string) bool {
	rel, err := filepath.Rel(dir, path)
	return err == nil && rel != ".." && !strings.HasPrefix(rel, ".."+string(filepath.Separator))
}
