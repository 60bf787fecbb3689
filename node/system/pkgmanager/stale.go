package pkgmanager

import (
	"maps"
	"slices"
	"time"

	"fleet/node/system/patchscan"
	"fleet/node/system/pkgtool"
)

// A mirror that has stopped syncing still serves valid indexes, and only their dates give it away.
// Most repositories can be quiet for months, so only the distribution's sources of security fixes are
// judged. Of those, the newest counts, because one can succeed another, as with extended support.

// A source is stale after this many days without news.
const (
	aptQuietDays    = 10 // a security suite is published for a fix in any package
	rpmQuietDays    = 21 // only the advisories of the core repository count
	amazonQuietDays = 30 // Amazon Linux collects its fixes in releases
)

// indexTime returns when the host's indexes were downloaded. A snapshot has an age limit of its own, so
// its indexes are judged as of its creation.
func indexTime(t *pkgtool.Tools) time.Time {
	if t.Snapshot != nil {
		return t.Snapshot.Created
	}
	return time.Now()
}

// markStale sets f.Stale if the newest of some sources was published before a cutoff. published is
// indexed by their names, and is zero for an unknown date.
func markStale(f *patchscan.Found, published map[string]time.Time, cutoff time.Time) {
	var newest patchscan.StaleSource
	for _, name := range slices.Sorted(maps.Keys(published)) {
		if published[name].After(newest.Published) {
			newest = patchscan.StaleSource{Name: name, Published: published[name]}
		}
	}

	if !newest.Published.IsZero() && newest.Published.Before(cutoff) {
		f.Stale = &newest
		f.Notes = append(f.Notes, newest.String())
	}
}

// checkStale judges the security suites of the distribution by their Release files.
func (a *apt) checkStale(f *patchscan.Found, distribution *aptList, all []*aptList) {
	published := map[string]time.Time{}
	for _, l := range all {
		if !distribution.securedBy(l) {
			continue
		}

		// A host can have the same suite from two mirrors.
		name := l.Names[0]
		if date := releaseDate(readRelease(l.prefix)); date.After(published[name]) {
			published[name] = date
		}
	}
	markStale(f, published, indexTime(a.Tools).AddDate(0, 0, -aptQuietDays))
}

// checkStale judges the repositories that have glibc, which only the distribution ships, by their
// newest advisory. The dates in repomd.xml would not do, because many mirrors regenerate that file.
func (m *rpm) checkStale(f *patchscan.Found, c *catalog) {
	published := map[string]time.Time{}
	for _, b := range c.byName["glibc"] {
		published[b.repo] = c.repos[b.repo].lastAdvisory
	}

	quietDays := rpmQuietDays
	if pkgtool.ReadRelease(m.Path("/etc/os-release"))["ID"] == "amzn" {
		quietDays = amazonQuietDays
	}
	markStale(f, published, indexTime(m.Tools).AddDate(0, 0, -quietDays))
}
