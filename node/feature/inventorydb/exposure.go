package inventorydb

// Exposure is the answer to which hosts have which CVEs. It is computed for each query, and never stored.
//
// Hosts with the same release and update channels form a class, and share its advisory data. Each
// distinct package is matched once for each class, and the result refers to its hosts as a bit set.
// Three kinds of code are matched: installed packages, the running kernel, and replaced packages,
// whose old version a process still runs after an update.
//
// A host without findings looks safe. So wherever the data is insufficient, the host gets a doubt: a
// reason why it is reported as unknown instead.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
	"fleet/node/spec/advisory"
	"fleet/node/spec/inventoryspec"
)

// exposureTypes are the inventory types that exposure depends on.
var exposureTypes = []string{
	"AWS:InstanceInformation", "AWS:Application", "Fleet:Kernel", inventoryspec.RepositoryType, inventoryspec.ReplacedType,
}

// containers run their host's kernel. The names are those of systemd-detect-virt.
var containers = []string{
	"docker", "podman", "lxc", "lxc-libvirt", "systemd-nspawn", "openvz",
	"rkt", "wsl", "proot", "pouch", "oci", "container-other",
}

// exposedHost has the facts about one host that matching needs.
type exposedHost struct {
	key  int64 // in the table "all hosts"
	id   fleet.NodeID
	name string

	platform, version string
	container         bool
	uname, build      string      // the release and the build of the running kernel
	repositories      [][2]string // the name and the file of each
	images            []int       // indexes of exposure.images
	class             *hostClass  // nil if there is no data for the host
	doubt             string      // why the findings may be incomplete; empty if they are complete
	used              matchCost   // the part of the host's quota that matching has consumed
}

// addDoubt marks the host as unknown. Only the first reason is kept.
func (h *exposedHost) addDoubt(reason string) { h.doubt = cmp.Or(h.doubt, reason) }

// hostClass is the hosts for which a package has the same findings.
type hostClass struct {
	data     *advisory.Data
	channels []string
	hosts    hostSet
	matched  map[matchKey][]advisory.Finding
}

// matchKey has all that the findings of a package depend on.
type matchKey struct {
	name, version, module string
	ownVersion            bool   // version is that of the package itself, not only of its source
	binary                string // the package's own name, if the release tells the binaries of a source apart
}

// affectedPackage is a version of a package that has findings on some hosts.
type affectedPackage struct {
	advisory.Package
	upstream string // the name of the source package
	release  advisory.Release
	findings []advisory.Finding
	hosts    hostSet

	// running names what executes this version, as shown to users in the column Running. For a
	// replaced package, that is the list of programs to restart.
	running string
}

// The text of the column Running for packages that were not replaced.
const (
	installedCode = "" // the findings are in the files on disk, whether or not they run
	runningKernel = "kernel"
)

// exposure is the state of matching the hosts of one query against the advisories.
type exposure struct {
	*queryRun
	cve       string                // if set, the question is about this CVE alone
	namedCVEs []string              // the CVEs that the question names: cve, or those in the text of the query
	only      func(cve string) bool // selects the CVEs to match

	hosts    []*exposedHost
	index    map[int64]int // of hosts, by exposedHost.key
	classes  []*hostClass
	images   []advisory.Package // installed kernels
	packages []affectedPackage

	heldFindings int // in packages, and in the caches of classes

	exploited   *advisory.Data // nil without CISA's catalog
	kevProblem  string         // why that catalog is missing or out of date
	acceptances map[string]*acceptance
}

// acceptance is a risk acceptance that has not ended.
type acceptance struct {
	*advisory.Acceptance
	hosts hostSet
}

func (x *exposure) newSet() hostSet { return make(hostSet, (len(x.hosts)+63)/64) }

// computeExposure finds the affected packages, and the hosts that cannot be assessed. cve is "" for all CVEs.
func (q *queryRun) computeExposure(cve string, onlyExploited bool, now time.Time) (*exposure, error) {
	if q.request.Advisories == nil || q.request.Rewind != 0 {
		return nil, fleet.Errorf(fleet.Invalid, "the table cve is not available for a past time of day")
	}

	x := &exposure{queryRun: q, cve: cve, index: map[int64]int{}}
	x.namedCVEs = q.comparedLiterals("cve")
	if cve != "" {
		x.namedCVEs = []string{cve}
	}
	x.exploited, x.kevProblem = q.request.Advisories(advisory.KEV)
	x.only = func(id string) bool {
		if cve != "" && id != cve {
			return false
		}
		return !onlyExploited || x.exploited.Describe(id) != nil
	}

	// matchInstalled collects the kernel images and findings that the last two steps need.
	steps := []func() error{x.readHosts, x.classify, x.requirePackages, x.matchInstalled, x.matchKernels, x.matchReplaced}
	for _, step := range steps {
		if err := step(); err != nil {
			return nil, err
		}
	}
	x.readAcceptances(now)
	return x, nil
}

// reportDoubts passes the hosts' doubts to the query, which lists those hosts as unknown. If the
// query needs CISA's catalog, a problem with it applies to all hosts.
func (x *exposure) reportDoubts(needsCatalog bool) {
	for _, typ := range exposureTypes {
		x.queryRun.asked[typ] = true // a host that does not report this type is unknown too
	}
	for _, h := range x.hosts {
		if needsCatalog {
			h.addDoubt(x.kevProblem)
		}
		x.doubts[h.id] = cmp.Or(x.doubts[h.id], h.doubt)
	}
}

// allRows is an SQL condition that is always true.
const allRows = "1"

// eachRow calls take for each row of an inventory table that meets the SQL condition where, with
// the host that reported it. The requested columns start at index 1.
func (x *exposure) eachRow(table, columns, where string, take func(*exposedHost, *sqlite3.Stmt)) error {
	// row_TABLE stores each distinct row once, and has_TABLE links it to its hosts.
	sql := `
		SELECT n.host, ` + columns + `
		FROM "all hosts" n
		CROSS JOIN main.has_` + table + ` h ON h."host id" = n.host
		JOIN main.row_` + table + ` USING ("row id")
		WHERE ` + x.dayCondition() + ` AND ` + where

	return x.db.run(sql, func(s *sqlite3.Stmt) error {
		hostKey := s.ColumnInt64(0)
		take(x.hosts[x.index[hostKey]], s)
		return nil
	})
}

// readHosts fills in x.hosts.
func (x *exposure) readHosts() error {
	if err := x.listHosts(); err != nil {
		return err
	}
	if err := x.readPlatforms(); err != nil {
		return err
	}
	if err := x.findContainers(); err != nil {
		return err
	}
	if err := x.readRunningKernels(); err != nil {
		return err
	}
	return x.readRepositories()
}

// listHosts adds an entry to x.hosts for each host that has reported its inventory.
func (x *exposure) listHosts() error {
	// A host that has never reported has a negative key.
	const sql = `SELECT host, node_id, node FROM "all hosts" WHERE host > 0 ORDER BY host`
	return x.db.run(sql, func(s *sqlite3.Stmt) error {
		h := &exposedHost{key: s.ColumnInt64(0), id: fleet.NodeID(s.ColumnText(1)), name: s.ColumnText(2)}
		x.index[h.key] = len(x.hosts)
		x.hosts = append(x.hosts, h)
		return nil
	})
}

func (x *exposure) readPlatforms() error {
	const columns = "coalesce(PlatformId, PlatformName), PlatformVersion"
	return x.eachRow("instance", columns, allRows, func(h *exposedHost, s *sqlite3.Stmt) {
		h.platform, h.version = s.ColumnText(1), s.ColumnText(2)
	})
}

func (x *exposure) findContainers() error {
	const columns = "Virtualization"
	return x.eachRow("system", columns, allRows, func(h *exposedHost, s *sqlite3.Stmt) {
		h.container = slices.Contains(containers, s.ColumnText(1))
	})
}

func (x *exposure) readRunningKernels() error {
	const columns = "Release, Build"
	const onlyRunning = "Running" // a boolean column
	return x.eachRow("kernel", columns, onlyRunning, func(h *exposedHost, s *sqlite3.Stmt) {
		h.uname, h.build = s.ColumnText(1), s.ColumnText(2)
	})
}

func (x *exposure) readRepositories() error {
	const columns = "Name, File"
	return x.eachRow("repository", columns, allRows, func(h *exposedHost, s *sqlite3.Stmt) {
		name, file := s.ColumnText(1), s.ColumnText(2)
		h.repositories = append(h.repositories, [2]string{name, file})
	})
}

// classify puts hosts with the same release and update channels in one class. A host without
// advisory data gets no class.
func (x *exposure) classify() error {
	classes := map[string]*hostClass{}   // by release and channels
	bySettings := map[string]placement{} // a cache, because many hosts have the same settings

	for i, h := range x.hosts {
		// Hosts report these values themselves. Without quotes, a host could craft values that give
		// the same key as those of other hosts, and so choose their class. placeHost quotes its key too.
		settings := fmt.Sprintf("%q %q %q", h.platform, h.version, h.repositories)
		placed, ok := bySettings[settings]
		if !ok {
			placed = x.placeHost(h, classes)
			bySettings[settings] = placed
		}

		h.class = placed.class
		h.doubt = placed.doubt
		if h.class != nil {
			h.class.hosts.add(i)
		}
	}
	return nil
}

// placement is the class of a host, and its doubt about the advisory data, if any.
type placement struct {
	class *hostClass // nil without advisory data
	doubt string
}

// placeHost finds the class of a host. It adds a new class to classes and to x.classes.
func (x *exposure) placeHost(h *exposedHost, classes map[string]*hostClass) placement {
	release := advisory.ReleaseOf(h.platform, h.version)
	channels := advisory.Channels(h.platform, h.version, h.repositories)
	data, doubt := x.dataFor(h, release, channels)

	key := fmt.Sprintf("%q %q", release, channels)
	if data != nil && classes[key] == nil {
		classes[key] = &hostClass{data: data, channels: channels, hosts: x.newSet(), matched: map[matchKey][]advisory.Finding{}}
		x.classes = append(x.classes, classes[key])
	}
	return placement{class: classes[key], doubt: doubt}
}

// dataFor returns the advisories for a host, or nil, and why they may not answer the question.
func (x *exposure) dataFor(h *exposedHost, release advisory.Release, channels []string) (_ *advisory.Data, doubt string) {
	if release == "" {
		return nil, "fleet has no source of advisories for " + strings.TrimSpace(h.platform+" "+h.version)
	}
	if slices.Contains(channels, advisory.FIPS) {
		return nil, "fleet does not read the advisories for Ubuntu's FIPS packages"
	}

	data, doubt := x.request.Advisories(release)
	if doubt != "" {
		return data, doubt
	}

	// A CVE that the data does not list has no findings, which would look like a pass.
	for _, id := range x.namedCVEs {
		if data.Describe(id) != nil || data.Describe(strings.ToUpper(id)) != nil {
			continue
		}
		if !advisory.IsCVE(strings.ToUpper(id)) {
			return data, fmt.Sprintf("%.64s is not a CVE; an advisory that names CVEs is listed under those", id)
		}
		reason := "has no fix yet"
		if release.ListsUnfixed() {
			reason = "is newer"
		}
		return data, fmt.Sprintf("the advisory data for %s, which ends on %s, does not list %s: it %s, or does not apply",
			release, data.Newest.Format(time.DateOnly), id, reason)
	}
	return data, ""
}

func (x *exposure) markUnknown(hosts hostSet, why string) {
	for i := range hosts.all() {
		x.hosts[i].addDoubt(why)
	}
}

// requirePackages marks a host as unknown if it lists no package in its release's format.
func (x *exposure) requirePackages() error {
	sql := `
		SELECT 1
		FROM main.has_application h
		CROSS JOIN main.row_application USING ("row id")
		WHERE "host id" = ? AND Manager = ? AND ` + x.dayCondition() + `
		LIMIT 1`

	for _, h := range x.hosts {
		if h.class == nil {
			continue
		}

		manager := h.class.data.Release.Manager()
		found := false
		err := x.db.run(sql, func(*sqlite3.Stmt) error {
			found = true
			return nil
		}, h.key, manager)
		if err != nil {
			return err
		}
		if !found {
			h.addDoubt("the host's " + manager + " database is empty")
		}
	}
	return nil
}

// match returns the findings of a package. They are cached, so the caller must not change them.
func (x *exposure) match(c *hostClass, p advisory.Package) []advisory.Finding {
	name, version := c.data.Release.Key(p)
	key := matchKey{name: name, version: version, module: p.Module, ownVersion: version == p.Version}
	if c.data.Release.ListsBinaries() {
		key.binary = p.Name
	}

	findings, ok := c.matched[key]
	if !ok {
		findings = c.data.Match(p, c.channels, x.only)
		c.matched[key] = findings
		x.heldFindings += len(findings)
	}
	return findings
}

// add records the findings of a package on some hosts of a class, unless either list is empty.
func (x *exposure) add(c *hostClass, p advisory.Package, running string, findings []advisory.Finding, hosts hostSet) {
	if len(findings) > 0 && hosts.count() > 0 {
		upstream, _ := p.Upstream()
		x.packages = append(x.packages, affectedPackage{
			Package:  p,
			upstream: upstream,
			release:  c.data.Release,
			running:  running,
			findings: findings,
			hosts:    hosts,
		})
		x.heldFindings += len(findings)
	}
}

// readAcceptances finds the CVEs whose risk an operator has accepted, and on which hosts.
func (x *exposure) readAcceptances(now time.Time) {
	x.acceptances = map[string]*acceptance{}
	if x.at != nil {
		return // the query is about a past day, to which today's acceptances do not apply
	}

	store := x.request.Store
	byLabels := map[string]hostSet{} // acceptances with the same labels share one set
	for _, d := range store.DefinitionsOfType(fleet.RiskAcceptanceType) {
		if d.Newest().Removed {
			continue
		}
		a, err := advisory.ParseAcceptance(store.DefinedContent(d.Newest().Content))
		if err != nil || !now.Before(a.End()) {
			continue // an unreadable or expired acceptance leaves the risk open
		}

		key := strings.Join(a.Labels, "\n")
		if byLabels[key] == nil {
			byLabels[key] = x.hostsCoveredBy(a)
		}
		x.acceptances[d.Name] = &acceptance{a, byLabels[key]}
	}
}

// hostsCoveredBy returns the hosts whose current labels match those of an acceptance.
func (x *exposure) hostsCoveredBy(a *advisory.Acceptance) hostSet {
	hosts := x.newSet()
	for i, h := range x.hosts {
		if n := x.request.Store.Node(h.id); n != nil && a.Covers(n.Labels) {
			hosts.add(i)
		}
	}
	return hosts
}
