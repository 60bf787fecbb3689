package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/goreleaser/nfpm/v2"
	"github.com/goreleaser/nfpm/v2/deb"
	"github.com/goreleaser/nfpm/v2/files"
	"github.com/goreleaser/nfpm/v2/rpm"
)

const (
	license     = "Apache-2.0"
	summary     = "On-premises replacement for AWS Systems Manager"
	description = "fleet runs commands, opens shells, stores secrets and installs patches on\nyour own hosts. Every host runs the same binary, and there is no server."
)

// writePackages writes a deb and an rpm. The staged directory is their root.
func writePackages(o options) error {
	for name, packager := range map[string]nfpm.Packager{"deb": deb.Default, "rpm": rpm.DefaultRPM} {
		if err := write(o, name, packager); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

func write(o options, name string, packager nfpm.Packager) (err error) {
	info, err := describe(o, name)
	if err != nil {
		return err
	}
	info = nfpm.WithDefaults(info)
	if err := nfpm.PrepareForPackager(info, name); err != nil {
		return err
	}

	path := filepath.Join(o.out, packager.ConventionalFileName(info))
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	return packager.Package(info, f)
}

// describe is the package's metadata and contents.
func describe(o options, name string) (*nfpm.Info, error) {
	contents, err := listStagedFiles(o, name)
	if err != nil {
		return nil, err
	}

	info := &nfpm.Info{
		Name:        "fleet",
		Arch:        o.arch,
		Platform:    "linux",
		Version:     o.version,
		Section:     "admin",
		Priority:    "optional",
		Maintainer:  o.maintainer,
		Homepage:    o.homepage,
		Description: summary + "\n" + description,
		License:     license,
		MTime:       o.time,
		Overridables: nfpm.Overridables{
			Contents: contents,
			Scripts: nfpm.Scripts{
				PostInstall: filepath.Join(o.scripts, "postinst"),
				PreRemove:   filepath.Join(o.scripts, "prerm"),
				PostRemove:  filepath.Join(o.scripts, "postrm"),
			},
		},
	}
	info.Depends = groupadd[name]
	info.RPM.Group = "System Environment/Daemons"
	info.RPM.Summary = summary
	info.RPM.BuildHost = "localhost" // a reproducible package must not name the build machine
	return info, nil
}

// groupadd is the dependency that provides the groupadd command for postinst.
var groupadd = map[string][]string{"deb": {"passwd"}, "rpm": {"/usr/sbin/groupadd"}}

// zshDirs are where each distribution's zsh looks.
var zshDirs = map[string]string{"deb": "/usr/share/zsh/vendor-completions", "rpm": "/usr/share/zsh/site-functions"}

// listStagedFiles lists the staged files.
func listStagedFiles(o options, packager string) (files.Contents, error) {
	var contents files.Contents
	err := filepath.WalkDir(o.stage, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(o.stage, path)
		if err != nil {
			return err
		}

		at := "/" + filepath.ToSlash(rel)
		if d.IsDir() {
			// rpm removes only the directories that a package lists.
			if strings.HasPrefix(at, "/usr/share/doc/fleet") {
				contents = append(contents, directory(o, at))
			}
			return nil
		}

		if rest, ok := strings.CutPrefix(at, "/usr/share/zsh/"); ok {
			at = zshDirs[packager] + "/" + filepath.Base(rest)
		}
		mode := fs.FileMode(0o644)
		if strings.HasPrefix(at, "/usr/bin/") {
			mode = 0o755
		}
		kind := files.TypeFile
		if strings.HasPrefix(at, "/etc/") {
			kind = files.TypeConfigNoReplace
		}

		contents = append(contents, &files.Content{
			Source:      path,
			Destination: at,
			Type:        kind,
			FileInfo:    &files.ContentFileInfo{Owner: "root", Group: "root", Mode: mode, MTime: o.time},
		})
		return nil
	})
	if err != nil {
		return nil, err
	}

	return append(contents, directory(o, "/etc/fleet")), nil
}

func directory(o options, path string) *files.Content {
	return &files.Content{
		Destination: path,
		Type:        files.TypeDir,
		FileInfo:    &files.ContentFileInfo{Owner: "root", Group: "root", Mode: 0o755, MTime: o.time},
	}
}
