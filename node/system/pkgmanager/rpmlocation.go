package pkgmanager

// This file finds the files of an rpm repository whose metadata was copied from another host, the peer.
// repomd.xml lists the other metadata files, and one of those, primary.xml, lists the packages. Both
// give each file's path in an element such as:
//
//	<location href="Packages/c/curl-8.2.1-3.x86_64.rpm"/>
//
// Files are written to those paths. The metadata is untrusted, so they must stay inside the copy.

import (
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet/node/spec/exportspec"
	"fleet/node/spec/patchspec"
)

// rpmLocation is where metadata says that a file is.
type rpmLocation struct {
	Href string
	Base string

	read bool // UnmarshalXML has been called
}

// UnmarshalXML rejects a location that is stated twice, because dnf might use the other one.
func (l *rpmLocation) UnmarshalXML(d *xml.Decoder, start xml.StartElement) error {
	if l.read {
		return errors.New("an entry of the metadata has two locations")
	}
	l.read = true

	seen := map[string]bool{}
	for _, attribute := range start.Attr {
		// Namespaces are ignored, so that href and x:href count as the same.
		name := attribute.Name.Local
		if seen[name] {
			return fmt.Errorf("a location in the metadata has the attribute %.40q twice", name)
		}
		seen[name] = true

		switch name {
		case "href":
			l.Href = attribute.Value
		case "base":
			l.Base = attribute.Value
		}
	}
	return d.Skip()
}

// pathUnderRoot returns the file's path in the repository at root/base, and rejects a location that could
// lead out of root.
func (l rpmLocation) pathUnderRoot(root, base string) (string, error) {
	if l.Base != "" {
		return "", fmt.Errorf("the metadata names a file outside the repository: %.100q, with the xml:base %.100q",
			l.Href, exportspec.WithoutUser(l.Base))
	}

	path := filepath.Join(base, l.Href)
	isRelativePath := l.Href != "" && !filepath.IsAbs(l.Href) && !strings.ContainsAny(l.Href, ":%")
	if !isRelativePath || !filepath.IsLocal(path) {
		return "", fmt.Errorf("the metadata names a file outside the repository: %.100q", l.Href)
	}
	return filepath.Join(root, path), nil
}

// placeRepo copies a repository's repomd.xml from the peer into dir, with its signature and the
// files that it lists. date is that of the newest file. found is false if the peer lacks the repository.
func placeRepo(ctx context.Context, get IndexGetter, name, dir string) (date time.Time, found bool, err error) {
	found, err = get(name+"repomd.xml", dir+repomdPath)
	if err != nil {
		return date, false, err
	}
	if !found {
		return date, false, nil
	}
	if _, err := get(name+"repomd.xml.asc", dir+repomdPath+".asc"); err != nil {
		return date, false, err
	}

	type data struct {
		Location  rpmLocation `xml:"location"`
		Timestamp float64     `xml:"timestamp"`
	}
	newest := 0.0
	err = readElements(ctx, dir+repomdPath, "data", func(d *data) error {
		newest = max(newest, d.Timestamp)
		path, err := d.Location.pathUnderRoot(dir, ".")
		if err != nil {
			return err
		}
		_, err = get(name+filepath.Base(path), path) // leave it to dnf to decide whether a missing file is an error
		return err
	})
	return time.Unix(int64(newest), 0), true, err
}

// rpmFileEntry is a package element of primary.xml, with the fields that identify its file.
type rpmFileEntry struct {
	Name    string `xml:"name"`
	Arch    string `xml:"arch"`
	Version struct {
		Epoch   string `xml:"epoch,attr"`
		Version string `xml:"ver,attr"`
		Release string `xml:"rel,attr"`
	} `xml:"version"`
	Checksum string `xml:"checksum"`
	Size     struct {
		Package int64 `xml:"package,attr"`
	} `xml:"size"`
	Time struct {
		Build float64 `xml:"build,attr"`
	} `xml:"time"`
	Location rpmLocation `xml:"location"`
}

// locateRPMs finds the wanted versions in a repository's primary metadata. Their paths are below dir.
func locateRPMs(ctx context.Context, dir, repomd string, wanted map[patchspec.Target]bool) (all []Location, err error) {
	if len(wanted) == 0 {
		return nil, nil
	}

	err = readMetadata(ctx, repomd, "primary", "package", func(e *rpmFileEntry) error {
		t := patchspec.Target{Name: e.Name, Arch: e.Arch, Version: joinEVR(e.Version.Epoch, e.Version.Version, e.Version.Release)}
		if !wanted[t] {
			return nil
		}
		path, err := e.Location.pathInCopy(dir)
		if err != nil {
			return err
		}

		// Untrusted metadata must not give two packages one path, or make the list grow without limit.
		const maxEntries = 4 // for each wanted version, on average
		pathTaken := slices.ContainsFunc(all, func(l Location) bool { return l.Path == path && l.Target != t })
		if pathTaken || len(all) > maxEntries*len(wanted) {
			return fmt.Errorf("the metadata has conflicting entries for %s", t.Line())
		}

		location := newLocation(t, e.Checksum, e.Size.Package, path)
		location.built = int64(e.Time.Build)
		all = append(all, location)
		return nil
	})
	return all, err
}
