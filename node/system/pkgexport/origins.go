package pkgexport

// An export downloads packages on this machine, for hosts that cannot reach their repositories.
// The hosts choose the URLs in its request, and one of them may be compromised. This file compares
// those URLs with this machine's own configuration, so that a host can neither have it read an
// arbitrary location, nor send its repository credentials to another server.
//
// With dnf, a host also supplies the variables in its URLs, such as $releasever, so those are checked too.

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
	apt       []string             // URLs
	dnf       map[[2]string]string // settings, by repository ID and name
	variables map[string]string    // of dnf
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

// The ranges of printable ASCII between the three characters that singleURL excludes.
const (
	spaceToComma     = `!-+`
	commaToBackslash = `\--\[`
	afterBackslash   = `\]-~`
)

var (
	// singleURL matches printable ASCII without a space or comma, which separate dnf's lists, and
	// without a backslash, which parsers read differently.
	singleURL = lazyregexp.New(`^[` + spaceToComma + commaToBackslash + afterBackslash + `]*$`)

	// parentDirectory matches "..", and any percent-encoded dot.
	parentDirectory = lazyregexp.New(`(?i)\.\.|%2e`)

	// serverOfURL matches the "https://host:port/" that starts a URL, unless it has a variable.
	serverOfURL = lazyregexp.New(`^[a-z]+://[^/$]+/`)
)

// isSafeURLText reports whether text, as part of a URL, neither adds a second URL nor leaves a directory.
func isSafeURLText(text string) bool {
	return singleURL.MatchString(text) && !parentDirectory.MatchString(text)
}

// harmlessVariables reports whether no variable can add a second URL or leave a directory.
func harmlessVariables(variables map[string]string) bool {
	for _, value := range variables {
		refersToVariable := strings.Contains(value, "$")
		if refersToVariable || !isSafeURLText(value) {
			return false
		}
	}
	return true
}

// onOwnServer reports whether each of a host's space-separated URLs leads to a server of this
// machine's repository with the same ID, whatever dnf makes of the host's variables.
func (o *ownRepositories) onOwnServer(id, urls string, variables map[string]string) bool {
	if !harmlessVariables(variables) {
		return false
	}

	servers := o.servers(id)
	for url := range strings.SplitSeq(urls, " ") {
		expanded := exportspec.ExpandVariables(strings.TrimSuffix(url, ","), variables)
		if !isSafeURLText(expanded) {
			return false
		}

		// The server must be spelled out in full. Any variable that remains is then in the path.
		server := serverOfURL.FindString(expanded + "/") // the URL may have no path
		if !slices.Contains(servers, server) {
			return false
		}
	}
	return true
}

// servers returns the "https://host:port/" of each URL of one of this machine's repositories.
func (o *ownRepositories) servers(id string) (all []string) {
	local := exportspec.RPMRepository{Settings: pkgtool.Section(o.dnf, id, exportspec.RPMURLKeys)}
	locations := exportspec.ExpandVariables(local.Locations(), o.variables)
	for _, url := range exportspec.SplitURLs(locations) {
		if server := serverOfURL.FindString(url + "/"); server != "" {
			all = append(all, server)
		}
	}
	return all
}

// mayUseCredentials reports whether this machine's credentials for a repository may be sent to
// the location in a host's settings.
func (o *ownRepositories) mayUseCredentials(repo exportspec.RPMRepository, variables map[string]string) bool {
	// Only one setting is checked, so the host must set exactly one of baseurl, metalink and mirrorlist.
	locations := exportspec.Pick(repo.Settings, exportspec.RPMURLKeys)
	if len(locations) != 1 || !o.onOwnServer(repo.ID, repo.Locations(), variables) {
		return false
	}
	if locations["baseurl"] != "" {
		return true
	}

	// The location is a metalink or a mirrorlist. dnf sends the credentials to every mirror in such a
	// list, so it must be exactly the list that this machine uses.
	settingNames := slices.Collect(maps.Keys(locations))
	ownLocations := pkgtool.Section(o.dnf, repo.ID, settingNames)
	return maps.Equal(locations, ownLocations)
}

// mayFetchKey reports whether a key's URL may be in a repository that has this machine's credentials.
func (o *ownRepositories) mayFetchKey(id, url string, variables map[string]string) bool {
	ownKeys := exportspec.SplitURLs(o.dnf[[2]string{id, "gpgkey"}])
	configuredHere := slices.Contains(ownKeys, url) && !strings.Contains(url, "$") // the host controls the variables
	return configuredHere || o.onOwnServer(id, url, variables)
}

// hasRPMRepository reports whether this machine has a host's repository, under any ID.
func (o *ownRepositories) hasRPMRepository(url string, variables map[string]string) bool {
	for key, configured := range o.dnf {
		id, setting := key[0], key[1]
		isLocation := slices.Contains(exportspec.RPMURLKeys, setting)
		if !isLocation || !sameURL(pkgtool.OneLine(configured), url) {
			continue
		}

		// Equal text is not enough, because the host's variables could expand it to another location.
		isLocalPath := strings.HasPrefix(url, "file:") && singleURL.MatchString(url) && harmlessVariables(variables)
		if isLocalPath || o.onOwnServer(id, url, variables) {
			return true
		}
	}
	return false
}

func sameURL(a, b string) bool { return strings.TrimRight(a, "/") == strings.TrimRight(b, "/") }

// unfamiliarURLs returns the sorted URLs that the export would read, although this machine does not
// have them and the user has not named them.
func (x *Export) unfamiliarURLs() (urls []string) {
	allowed := slices.Concat(x.Allow, slices.Collect(maps.Values(x.Mirrors)))
	for _, s := range x.Request.Systems {
		urls = append(urls, x.unfamiliarAptURLs(&s.Sources, allowed)...)
		urls = append(urls, x.unfamiliarRPMURLs(&s.Sources, allowed)...)
	}

	slices.Sort(urls)
	return slices.Compact(urls)
}

// isAllowedURL reports whether url is below one of the allowed prefixes. They match as the entries
// of --skip do, so this uses the function for that flag.
func isAllowedURL(allowed []string, url string) bool {
	if parentDirectory.MatchString(url) {
		return false
	}
	const noRepositoryID = ""
	return snapshot.Skips(allowed, noRepositoryID, url)
}

func (x *Export) unfamiliarAptURLs(s *exportspec.Sources, allowed []string) (urls []string) {
	for _, list := range x.aptLists(s) {
		url := x.aptURL(list)
		configuredHere := slices.ContainsFunc(x.own.apt, func(own string) bool { return sameURL(own, url) })
		if parentDirectory.MatchString(list.Suite + list.Component) {
			// apt appends these to the URL, so they could lead out of a familiar repository.
			urls = append(urls, url+list.Suite+"/"+list.Component)
		} else if !isAllowedURL(allowed, url) && !configuredHere {
			urls = append(urls, url)
		}
	}
	return urls
}

func (x *Export) unfamiliarRPMURLs(s *exportspec.Sources, allowed []string) (urls []string) {
	for _, repo := range x.rpmRepositories(s) {
		for _, location := range exportspec.Pick(repo.Settings, exportspec.RPMURLKeys) {
			if x.own.hasRPMRepository(location, s.Variables) {
				continue
			}

			expanded := exportspec.ExpandVariables(location, s.Variables)
			for _, url := range exportspec.SplitURLs(expanded) {
				if !isAllowedURL(allowed, url) || !harmlessVariables(s.Variables) {
					urls = append(urls, url)
				}
			}
		}
	}
	return urls
}

// checkOrigins fails if the request has unfamiliar repositories.
func (x *Export) checkOrigins() error {
	if urls := x.unfamiliarURLs(); len(urls) > 0 && !x.AllowAll {
		return exportspec.NewUnfamiliarError(urls)
	}
	return nil
}
