package pkgexport

// Hosts choose the URLs in a request, and one of them may be compromised. This file compares
// those URLs with the configuration of the machine that downloads.

import (
	"context"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/snapshot"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

// ownRepositories is the package configuration of this machine.
type ownRepositories struct {
	apt       []string // URLs
	dnf       map[[2]string]string
	variables map[string]string // of dnf
}

// readOwnRepositories reads the configuration below root, which is empty for "/".
func readOwnRepositories(ctx context.Context, root string) *ownRepositories {
	t := &pkgtool.Tools{Log: io.Discard, Root: root}
	own := &ownRepositories{dnf: pkgtool.ReadSections(t.Path("/etc/yum.repos.d/*.repo")), variables: map[string]string{}}

	for _, dir := range []string{"/etc/yum/vars", "/etc/dnf/vars"} { // the later one wins
		for _, path := range pkgtool.MatchingFiles(t.Path(dir + "/*")) {
			own.variables[filepath.Base(path)] = pkgtool.ReadLine(path)
		}
	}

	// A machine without apt has no such sources.
	urls, _ := t.Read(ctx, "apt-get", "indextargets", "--no-release-info", "--format", "$(REPO_URI)") //nolint:errcheck // as above
	for _, url := range slices.Compact(slices.Sorted(strings.FieldsSeq(urls))) {
		own.apt = append(own.apt, exportspec.WithoutUser(url))
		if list, ok := strings.CutPrefix(url, "mirror+file:"); ok {
			own.apt = append(own.apt, pkgmanager.ReadMirrorList(list)...)
		}
	}
	return own
}

var (
	// One URL: printable ASCII, without the separators of dnf's lists, and without a backslash,
	// which parsers read differently.
	singleURL = lazyregexp.New(`^[!-+\--\[\]-~]*$`)

	parentDirectory = lazyregexp.New(`(?i)\.\.|%2e`)
	serverOfURL     = lazyregexp.New(`^[a-z]+://[^/$]+/`)
)

// harmlessVariables reports whether no variable can add a second URL or leave a directory.
func harmlessVariables(variables map[string]string) bool {
	for _, value := range variables {
		if !singleURL.MatchString(value) || parentDirectory.MatchString(value) || strings.Contains(value, "$") {
			return false
		}
	}
	return true
}

// onOwnServer reports whether a host's URL leads to the server of this machine's repository with
// the same ID, whatever dnf makes of the host's variables.
func (o *ownRepositories) onOwnServer(id, url string, variables map[string]string) bool {
	local := exportspec.RPMRepository{Settings: pkgtool.Section(o.dnf, id, exportspec.RPMURLKeys)}
	server := serverOfURL.FindString(exportspec.ExpandVariables(local.URL(), o.variables) + "/")
	if server == "" || !singleURL.MatchString(url) || parentDirectory.MatchString(url) || !harmlessVariables(variables) {
		return false
	}

	// The server must be spelled out in full. Any variable that remains is then in the path.
	return strings.HasPrefix(exportspec.ExpandVariables(url, variables)+"/", server)
}

// mayUseCredentials reports whether this machine's credentials for a repository may be sent to
// the location in a host's settings.
func (o *ownRepositories) mayUseCredentials(repo exportspec.RPMRepository, variables map[string]string) bool {
	locations := exportspec.Pick(repo.Settings, exportspec.RPMURLKeys)
	if len(locations) != 1 || !o.onOwnServer(repo.ID, repo.URL(), variables) {
		return false
	}
	if locations["baseurl"] != "" {
		return true
	}

	// dnf sends the credentials to every mirror in a list, so the host must not choose the list.
	own := pkgtool.Section(o.dnf, repo.ID, slices.Collect(maps.Keys(locations)))
	return maps.Equal(locations, own)
}

// mayFetchKey reports whether a key's URL may be in a repository that has this machine's credentials.
func (o *ownRepositories) mayFetchKey(id, url string, variables map[string]string) bool {
	configuredHere := slices.Contains(exportspec.SplitURLs(o.dnf[[2]string{id, "gpgkey"}]), url) && !strings.Contains(url, "$")
	return configuredHere || o.onOwnServer(id, url, variables)
}

// hasRPMRepository reports whether this machine has a host's repository, under any ID.
func (o *ownRepositories) hasRPMRepository(url string, variables map[string]string) bool {
	for key, configured := range o.dnf {
		if !slices.Contains(exportspec.RPMURLKeys, key[1]) || !sameURL(configured, url) {
			continue
		}
		isLocalPath := strings.HasPrefix(url, "file:") && harmlessVariables(variables)
		if isLocalPath || o.onOwnServer(key[0], url, variables) {
			return true
		}
	}
	return false
}

func sameURL(a, b string) bool { return strings.TrimRight(a, "/") == strings.TrimRight(b, "/") }

// unfamiliar returns the sorted URLs that the export would read, although this machine does not
// have them and the user has not named them.
func (x *Export) unfamiliar() (urls []string) {
	allowed := slices.Concat(x.Allow, slices.Collect(maps.Values(x.Mirrors)))
	isAllowed := func(url string) bool {
		return !parentDirectory.MatchString(url) && snapshot.Skips(allowed, "", url)
	}

	for _, s := range x.Request.Systems {
		for _, list := range x.aptLists(&s.Sources) {
			url := x.aptURL(list)
			configuredHere := slices.ContainsFunc(x.own.apt, func(own string) bool { return sameURL(own, url) })
			if parentDirectory.MatchString(list.Suite + list.Component) { // apt appends them to the URL
				urls = append(urls, url+list.Suite+"/"+list.Component)
			} else if !isAllowed(url) && !configuredHere {
				urls = append(urls, url)
			}
		}

		for _, repo := range x.rpmRepositories(&s.Sources) {
			for _, location := range exportspec.Pick(repo.Settings, exportspec.RPMURLKeys) {
				if x.own.hasRPMRepository(location, s.Variables) {
					continue
				}
				for _, url := range exportspec.SplitURLs(exportspec.ExpandVariables(location, s.Variables)) {
					if !isAllowed(url) || !harmlessVariables(s.Variables) {
						urls = append(urls, url)
					}
				}
			}
		}
	}

	slices.Sort(urls)
	return slices.Compact(urls)
}

// checkOrigins fails, or warns, if the request has unfamiliar repositories.
func (x *Export) checkOrigins() error {
	urls := x.unfamiliar()
	switch {
	case len(urls) == 0 || x.AllowAll:
		return nil
	case x.KnownOnly:
		return exportspec.NewUnfamiliarError(urls)
	}

	x.note("%v; if you expect them, add --allow URL", &exportspec.UnfamiliarError{URLs: urls})
	return nil
}
