package pkgexport

// An export downloads packages for hosts that cannot reach their repositories. The request groups
// those hosts into systems, which share their package sources. For each system that uses dnf, this
// file sets up an imitation: this machine's dnf, run in a private root directory that has the
// system's repositories, variables and keys.
//
// A request has no credentials, so they come from this machine's repository with the same ID. The
// URLs come from hosts, one of which may be compromised. A repository therefore gets the credentials
// only if its URL leads to a server that this machine uses for it; see origins.go.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/spec/exportspec"
	"fleet/node/spec/snapshot"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

// These settings are taken from this machine's configuration. They never leave it.
var (
	// proxySettings come from the main section, and apply to all repositories.
	proxySettings = []string{"proxy", "proxy_username", "proxy_password", "sslcacert"}

	// accessSettings come from the section of one repository.
	accessSettings = slices.Concat(proxySettings, []string{"sslclientcert", "sslclientkey", "username", "password"})
)

// iniSection formats the values that are not empty.
func iniSection(name string, values map[string]string) string {
	text := "[" + name + "]\n"
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if values[key] != "" {
			text += key + "=" + values[key] + "\n"
		}
	}
	return text
}

// rpmRepositories returns the repositories to download, with the mirrors that the user chose.
func (x *Export) rpmRepositories(s *exportspec.Sources) (all []exportspec.RPMRepository) {
	for _, repo := range s.Repositories {
		if snapshot.Skips(x.Skip, repo.ID, repo.URL()) {
			continue
		}

		repo.Settings = maps.Clone(repo.Settings)
		if mirror, chosen := x.downloadURL(repo.ID, repo.URL()); chosen {
			repo.Settings["baseurl"] = mirror
			delete(repo.Settings, "metalink")
			delete(repo.Settings, "mirrorlist")
		}
		all = append(all, repo)
	}
	return all
}

// repoFile returns a .repo file with a system's repositories. localKeys are the URLs of the key files
// in its imitation.
func (x *Export) repoFile(s *exportspec.Sources, localKeys []string) (text string) {
	for _, repo := range x.rpmRepositories(s) {
		// A file: URL is a path on the host. localKeys has the copies of those files.
		isOnHost := func(url string) bool { return strings.HasPrefix(url, "file:") }
		remoteKeys := slices.DeleteFunc(exportspec.SplitURLs(repo.Settings["gpgkey"]), isOnHost)

		settings := map[string]string{}
		maps.Copy(settings, repo.Settings)
		credentials := pkgtool.Section(x.own.dnf, repo.ID, accessSettings)
		if len(credentials) > 0 && x.own.mayUseCredentials(repo, s.Variables) {
			maps.Copy(settings, credentials)
			remoteKeys = x.withoutForeignKeys(repo.ID, remoteKeys, s)
		}

		settings["name"] = repo.ID
		settings["gpgkey"] = strings.Join(slices.Concat(localKeys, remoteKeys), " ")

		// The URLs were checked with the host's values for variables such as $releasever. dnf has its
		// own values for some variables, so expand them here, or it could read a different URL.
		for _, key := range append([]string{"gpgkey"}, exportspec.RPMURLKeys...) {
			settings[key] = exportspec.ExpandVariables(settings[key], s.Variables)
		}
		text += iniSection(repo.ID, settings)
	}
	return text
}

// withoutForeignKeys removes the keys on other servers, because dnf would send the repository's
// credentials to those too.
func (x *Export) withoutForeignKeys(id string, urls []string, s *exportspec.Sources) (kept []string) {
	for _, url := range urls {
		if x.own.mayFetchKey(id, url, s.Variables) {
			kept = append(kept, url)
			continue
		}
		x.note("repository %s: not fetching the key %s, whose server would get this machine's credentials; "+
			"if you trust it, add it to gpgkey of that repository on this machine", id, url)
	}
	return kept
}

// dnfFiles returns the configuration files of an imitation, by their paths below root.
func (x *Export) dnfFiles(s *exportspec.Sources, root string) map[string]string {
	// dnf.conf combines the hosts' settings with this machine's proxy.
	ownConfig := pkgtool.ReadSections("/etc/dnf/dnf.conf")
	main := exportspec.Pick(s.Settings, exportspec.DnfSettings)
	maps.Copy(main, pkgtool.Section(ownConfig, "main", proxySettings))
	main["module_platform_id"] = cmp.Or(main["module_platform_id"], s.Release["PLATFORM_ID"])
	main["reposdir"] = root + "/etc/yum.repos.d"
	main["varsdir"] = root + "/etc/dnf/vars"
	main["optional_metadata_types"] = "comps,filelists,presto,updateinfo"
	files := map[string]string{"/etc/dnf/dnf.conf": iniSection("main", main)}

	var keyURLs []string
	for i, key := range slices.Concat(x.vendorKeys(), s.Keys) {
		path := fmt.Sprint("/keys/", i)
		files[path] = string(key)
		keyURLs = append(keyURLs, "file://"+root+path)
	}
	files["/etc/yum.repos.d/fleet.repo"] = x.repoFile(s, keyURLs)

	for name, value := range s.Variables {
		if name != "releasever" { // that one is a command-line option
			files["/etc/dnf/vars/"+name] = value + "\n"
		}
	}
	for name, content := range s.Modules {
		files["/etc/dnf/modules.d/"+name] = content
	}
	return files
}

// chooseAmazonRelease has a system of Amazon Linux use the release "latest", unless its hosts have
// named one. The repository of a dated release never gets updates.
func (x *Export) chooseAmazonRelease(s *exportspec.Sources) {
	release := s.Variables["releasever"]
	if s.Release["ID"] != "amzn" || release == "" || release == "latest" {
		return
	}

	// If no release is configured, a host with fleet 0.4.0 reports its VERSION_ID. That is not a lock.
	if release == s.Release["VERSION_ID"] {
		s.Variables["releasever"] = "latest"
		return
	}
	x.note("%s: some hosts are locked to release %s, and get no later updates", s.Product(), release)
}

// imitateDnf returns the imitation of a system, after downloading its indexes and adding them to the
// export. If a file cannot be added, it continues with the others, and returns the first such error.
func (x *Export) imitateDnf(ctx context.Context, s *exportspec.Sources, root string) (imitation, error) {
	im, err := pkgmanager.NewDnfImitation(ctx, s, root, x.dnfFiles(s, root))
	if err != nil {
		return nil, err
	}

	x.Progress(s.Product() + ": downloading dnf's indexes")
	failures, err := im.UpdateUsableLists(ctx)
	if err != nil {
		return nil, withRepositoryHint(err)
	}

	const compress = false // repositories publish their large indexes in compressed form
	var firstErr error
	for _, repo := range x.rpmRepositories(s) {
		if failure := failures[repo.ID]; failure != nil {
			x.noteLeftOut(repo.ID, x.explainDnfFailure(ctx, s, repo, failure))
			continue
		}
		for _, path := range im.IndexFiles(repo.ID) {
			x.checkIndexSigners(s, repo.ID, path)
			addErr := x.addIndex(repo.Name+filepath.Base(path), path, compress)
			firstErr = cmp.Or(firstErr, addErr)
		}
	}
	return im, firstErr
}
