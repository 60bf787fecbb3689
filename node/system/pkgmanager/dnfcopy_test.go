package pkgmanager

import (
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/system/pkgmanager/pkgtest"
)

func TestPackagesStayInCopy(t *testing.T) {
	dir := t.TempDir()
	for href, allowed := range map[string]bool{
		"Packages/a.rpm":                   true,
		"../../../../blobstore/0f/a.rpm":   true,
		strings.Repeat("../", 7) + "a.rpm": false,
		"/a.rpm":                           false,
		"%2e%2e/a.rpm":                     false,
		"":                                 false,
	} {
		path, err := rpmLocation{Href: href}.pathInCopy(dir)
		same(t, href+" is allowed", err == nil, allowed)
		if allowed {
			same(t, "where dnf looks", path, filepath.Join(copyBase(dir), href))
		}
	}
}

func TestFlatCopyRemainsUsable(t *testing.T) {
	dir := t.TempDir()
	pkgtest.WriteFile(t, dir+repomdPath, "<repomd/>")
	same(t, "base", copyBase(dir), dir)

	if path, err := (rpmLocation{Href: "../a.rpm"}).pathInCopy(dir); err == nil {
		t.Errorf("%s is outside the copy", path)
	}
}
