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
	"iter"
	"maps"
	"math/bits"
	"slices"
	"strings"
	"sync"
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

// hostSet has a bit for each index of exposure.hosts.
type hostSet []uint64

func (s hostSet) add(i int) { s[i/64] |= 1 << (i % 64) }

func (s hostSet) drop(i int) { s[i/64] &^= 1 << (i % 64) }

func (s hostSet) include(o hostSet) {
	for i := range o {
		s[i] |= o[i]
	}
}

func (s hostSet) remove(o hostSet) {
	for i := range o {
		s[i] &^= o[i]
	}
}

// split returns the hosts that are in o, and the others. o can be nil.
func (s hostSet) split(o hostSet) (in, out hostSet) {
	in, out = make(hostSet, len(s)), slices.Clone(s)
	for i := range o {
		in[i], out[i] = s[i]&o[i], s[i]&^o[i]
	}
	return in, out
}

func (s hostSet) count() (n int) {
	for _, word := range s {
		n += bits.OnesCount64(word)
	}
	return n
}

// all yields the indexes of the hosts in ascending order.
func (s hostSet) all() iter.Seq[int] {
	return func(yield func(int) bool) {
		for i, word := range s {
			for ; word != 0; word &= word - 1 { // clears the lowest set bit
				if !yield(i*64 + bits.TrailingZeros64(word)) {
					return
				}
			}
		}
	}
}

type exposedHost struct {
	key  int64 // in the table "all hosts"
	id   fleet.NodeID
	name string

	platform, version string
	container         bool
	uname, build      string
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

// exposed is a version of a package that has findings on some hosts.
type exposed struct {
	advisory.Package
	upstream string // the name of the source package
	release  advisory.Release
	running  string // installedCode, runningKernel, or the programs that run a replaced package
	findings []advisory.Finding
	hosts    hostSet
}

// Values of exposed.running.
const (
	installedCode = ""
	runningKernel = "kernel"
)

// exposure is the state of matching the hosts of one query against the advisories.
type exposure struct {
	*queryRun
	cve  string                // if set, the question is about this CVE alone
	asks []string              // the CVEs that the question names: cve, or those in the text of the query
	only func(cve string) bool // selects the CVEs to match

	hosts    []*exposedHost
	index    map[int64]int // of hosts, by exposedHost.key
	classes  []*hostClass
	images   []advisory.Package // installed kernels
	packages []exposed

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
func (a *queryRun) computeExposure(cve string, onlyExploited bool, now time.Time) (*exposure, error) {
	if a.q.Advisories == nil || a.q.Rewind != 0 {
		return nil, fleet.Errorf(fleet.Invalid, "the table cve is not available for a past time of day")
	}

	x := &exposure{queryRun: a, cve: cve, index: map[int64]int{}}
	x.asks = a.comparedLiterals("cve")
	if cve != "" {
		x.asks = []string{cve}
	}
	x.exploited, x.kevProblem = a.q.Advisories(advisory.KEV)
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
		x.asked[typ] = true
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

// eachRow calls take for each row of a table that meets the SQL condition where. The requested
// columns start at index 1.
func (x *exposure) eachRow(table, columns, where string, take func(*exposedHost, *sqlite3.Stmt)) error {
	sql := fmt.Sprintf(`SELECT n.host, %s FROM "all hosts" n CROSS JOIN main.has_%s h ON h."host id" = n.host JOIN main.row_%[2]s USING ("row id") WHERE %s AND %s`,
		columns, table, x.dayCondition(), where)
	return x.db.run(sql, func(s *sqlite3.Stmt) error {
		take(x.hosts[x.index[s.ColumnInt64(0)]], s)
		return nil
	})
}

// readHosts fills in x.hosts. It attempts every read, and returns the first error.
func (x *exposure) readHosts() error {
	// A host that has never reported has a negative key.
	err := x.db.run(`SELECT host, node_id, node FROM "all hosts" WHERE host > 0 ORDER BY host`, func(s *sqlite3.Stmt) error {
		h := &exposedHost{key: s.ColumnInt64(0), id: fleet.NodeID(s.ColumnText(1)), name: s.ColumnText(2)}
		x.index[h.key] = len(x.hosts)
		x.hosts = append(x.hosts, h)
		return nil
	})

	platformErr := x.eachRow("instance", "coalesce(PlatformId, PlatformName), PlatformVersion", allRows, func(h *exposedHost, s *sqlite3.Stmt) {
		h.platform, h.version = s.ColumnText(1), s.ColumnText(2)
	})
	systemErr := x.eachRow("system", "Virtualization", allRows, func(h *exposedHost, s *sqlite3.Stmt) {
		h.container = slices.Contains(containers, s.ColumnText(1))
	})
	kernelErr := x.eachRow("kernel", "Release, Build", "Running", func(h *exposedHost, s *sqlite3.Stmt) {
		h.uname, h.build = s.ColumnText(1), s.ColumnText(2)
	})
	repositoryErr := x.eachRow("repository", "Name, File", allRows, func(h *exposedHost, s *sqlite3.Stmt) {
		h.repositories = append(h.repositories, [2]string{s.ColumnText(1), s.ColumnText(2)})
	})
	return cmp.Or(err, platformErr, systemErr, kernelErr, repositoryErr)
}

// classify puts hosts with the same release and update channels in one class. A host without
// advisory data gets no class.
func (x *exposure) classify() error {
	type placement struct {
		class *hostClass
		doubt string
	}
	classes := map[string]*hostClass{}   // by release and channels
	bySettings := map[string]placement{} // a cache, because many hosts have the same settings

	for i, h := range x.hosts {
		// Both keys are quoted, or a host could imitate the key of others and choose their class.
		settings := fmt.Sprintf("%q %q %q", h.platform, h.version, h.repositories)
		placed, ok := bySettings[settings]
		if !ok {
			release := advisory.ReleaseOf(h.platform, h.version)
			channels := advisory.Channels(h.platform, h.version, h.repositories)
			data, doubt := x.dataFor(h, release, channels)

			key := fmt.Sprintf("%q %q", release, channels)
			if data != nil && classes[key] == nil {
				classes[key] = &hostClass{data: data, channels: channels, hosts: x.newSet(), matched: map[matchKey][]advisory.Finding{}}
				x.classes = append(x.classes, classes[key])
			}
			placed = placement{class: classes[key], doubt: doubt}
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

// dataFor returns the advisories for a host, or nil, and why they may not answer the question.
func (x *exposure) dataFor(h *exposedHost, release advisory.Release, channels []string) (_ *advisory.Data, doubt string) {
	if release == "" {
		return nil, "fleet has no source of advisories for " + strings.TrimSpace(h.platform+" "+h.version)
	}
	if slices.Contains(channels, advisory.FIPS) {
		return nil, "fleet does not read the advisories for Ubuntu's FIPS packages"
	}

	data, doubt := x.q.Advisories(release)
	if doubt != "" {
		return data, doubt
	}

	// A CVE that the data does not list has no findings, which would look like a pass.
	for _, id := range x.asks {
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
	sql := `SELECT 1 FROM main.has_application h CROSS JOIN main.row_application USING ("row id") WHERE "host id" = ? AND Manager = ? AND ` + x.dayCondition() + " LIMIT 1"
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

func (x *exposure) add(c *hostClass, p advisory.Package, running string, findings []advisory.Finding, hosts hostSet) {
	if len(findings) > 0 && hosts.count() > 0 {
		upstream, _ := p.Upstream()
		x.packages = append(x.packages, exposed{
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

// fewHosts is the limit up to which it is faster to look up each host's packages than to scan all packages.
const fewHosts = 100

// installedQueries returns the SQL that lists the distinct installed packages, and the SQL that
// lists the hosts of one of them, given its row ID.
func (x *exposure) installedQueries() (packages, hostsOf string) {
	isInstalled := `EXISTS (SELECT 1 FROM main.has_application h WHERE h."row id" = r."row id" AND ` + x.dayCondition() + ")"
	hostsOf = `SELECT "host id" FROM main.has_application h WHERE "row id" = ? AND ` + x.dayCondition()
	if len(x.hosts) <= fewHosts {
		const onQueriedHosts = ` AND "host id" IN (SELECT host FROM "all hosts")`
		isInstalled = `"row id" IN (SELECT "row id" FROM main.has_application h WHERE ` + x.dayCondition() + onQueriedHosts + ")"
		hostsOf += onQueriedHosts
	}

	// The OFFSET finds out whether there are more than rareHosts, without counting all.
	isCommon := fmt.Sprintf(`(SELECT 1 FROM main.has_application h WHERE h."row id" = r."row id" AND %s LIMIT 1 OFFSET %d)`, x.dayCondition(), rareHosts)

	// Older agents report no SourceVersion, and the binary's version would give wrong results.
	packages = `SELECT Name, FullVersion, Source, SourceVersion, Module, BuiltUsing, Manager, "row id", ` + isCommon + ` FROM main.row_application r
WHERE SourceVersion IS NOT NULL AND ` + isInstalled
	return packages, hostsOf
}

// matchInstalled matches all packages except kernels, and collects the kernel images.
func (x *exposure) matchInstalled() error {
	if len(x.classes) == 0 {
		return nil
	}

	const builtUsingColumn, managerColumn, rowIDColumn, commonColumn = 5, 6, 7, 8
	packages, hostsOf := x.installedQueries()
	return x.db.run(packages, func(s *sqlite3.Stmt) error {
		p := installedPackage{Package: packageAt(s, 0), common: s.ColumnBool(commonColumn)}
		p.BuiltUsing = s.ColumnText(builtUsingColumn)
		p.hosts = sync.OnceValues(func() (hostSet, error) {
			hosts := x.newSet()
			err := x.db.run(hostsOf, x.collectHosts(hosts), s.ColumnInt64(rowIDColumn))
			return hosts, err
		})

		manager := s.ColumnText(managerColumn)
		for _, c := range x.classes {
			if c.data.Release.Manager() != manager {
				continue
			}
			if err := x.collectImage(c, p); err != nil {
				return err
			}
			if err := x.matchPackage(c, p); err != nil {
				return err
			}
		}
		return x.checkLimits()
	})
}

// installedPackage is a row of the table "application".
type installedPackage struct {
	advisory.Package
	common bool                    // more than rareHosts have it
	hosts  func() (hostSet, error) // slow for a common package
}

func (p installedPackage) hostsIn(c *hostClass) (hostSet, error) {
	all, err := p.hosts()
	in, _ := all.split(c.hosts)
	return in, err
}

// collectImage records a kernel image for matchKernels.
func (x *exposure) collectImage(c *hostClass, p installedPackage) error {
	if !advisory.IsImage(p.Name) {
		return nil
	}
	hosts, err := p.hostsIn(c)
	if err != nil {
		return err
	}

	for i := range hosts.all() {
		x.hosts[i].images = append(x.hosts[i].images, len(x.images))
	}
	x.images = append(x.images, p.Package)
	return nil
}

// matchPackage adds the findings of an installed package on the hosts of one class.
func (x *exposure) matchPackage(c *hostClass, p installedPackage) error {
	if c.data.Effort(p.Package) == 0 || c.data.Release.IsKernel(p.Package) {
		return nil // no advisory names the package, or matchKernels covers it
	}

	// An rpm module has parallel streams, such as nodejs:18 and nodejs:20, with separate fixes.
	onlyOtherStreams := func(cve string) bool { return c.data.OnlyOtherStreams(p.Package, cve) }

	// A compromised host could slow the query down by inventing packages. Matching a rare package is
	// therefore charged to the quotas of the hosts that report it, which have to be listed first.
	// Common packages are exempt, and are matched before their hosts are listed: listing is slow,
	// and most packages have no findings.
	var findings []advisory.Finding
	exempt := p.common && tooLongReason(p.Package) == ""
	if exempt {
		findings = x.match(c, p.Package)
		if len(findings) == 0 && !slices.ContainsFunc(x.asks, onlyOtherStreams) {
			return nil
		}
	}

	hosts, err := p.hostsIn(c)
	if err != nil {
		return err
	}
	if !exempt {
		findings = x.matchWithinQuota(c, p.Package, hosts)
	}
	if hosts.count() == 0 {
		return nil
	}

	if i := slices.IndexFunc(x.asks, onlyOtherStreams); i >= 0 {
		x.markUnknown(hosts, fmt.Sprintf("%s is fixed only in other streams of %s: this one is not affected, or has no fix", x.asks[i], p.Name))
	}
	x.add(c, p.Package, installedCode, findings, hosts)
	return nil
}

func (x *exposure) collectHosts(hosts hostSet) func(*sqlite3.Stmt) error {
	return func(s *sqlite3.Stmt) error {
		if i, ok := x.index[s.ColumnInt64(0)]; ok {
			hosts.add(i)
		}
		return nil
	}
}

// packageAt reads a package from the five columns that start at index i.
func packageAt(s *sqlite3.Stmt, i int) advisory.Package {
	return advisory.Package{
		Name:          s.ColumnText(i),
		Version:       s.ColumnText(i + 1),
		Source:        s.ColumnText(i + 2),
		SourceVersion: s.ColumnText(i + 3),
		Module:        s.ColumnText(i + 4),
	}
}

// groups collects hosts by a key, in a stable order.
type groups[K comparable] struct {
	keys  []K
	hosts map[K]hostSet
}

func (g *groups[K]) add(x *exposure, key K, host int) {
	if g.hosts == nil {
		g.hosts = map[K]hostSet{}
	}
	if g.hosts[key] == nil {
		g.keys = append(g.keys, key)
		g.hosts[key] = x.newSet()
	}
	g.hosts[key].add(host)
}

// matchKernels matches the running kernels, once for each group of hosts with the same kernels.
func (x *exposure) matchKernels() error {
	type setup struct {
		class                *hostClass
		uname, build, images string
	}
	var all groups[setup]
	for i, h := range x.hosts {
		if h.class == nil || h.container {
			continue
		}
		if x.cve == "" || h.class.data.InKernel(x.cve) {
			all.add(x, setup{h.class, h.uname, h.build, fmt.Sprint(h.images)}, i)
		}
	}

	for _, k := range all.keys {
		if err := x.checkLimits(); err != nil {
			return err
		}
		x.matchKernel(k.class, all.hosts[k])
	}
	return nil
}

// matchKernel adds the findings of hosts that have the same running and installed kernels.
func (x *exposure) matchKernel(c *hostClass, hosts hostSet) {
	first := slices.Collect(hosts.all())[0]
	sample := x.hosts[first]
	var images []advisory.Package
	for _, i := range sample.images {
		images = append(images, x.images[i])
	}
	running, newest, problem := c.data.Release.RunningKernel(sample.uname, sample.build, images)
	problem = cmp.Or(problem, tooLongReason(running), tooLongReason(newest)) // two matches for each host need no quota

	// Every kernel of a distribution has advisories.
	anyCVE := func(string) bool { return true }
	if problem == "" && !c.data.Lists(running, anyCVE) {
		problem = "the advisory data has nothing about the running kernel " + sample.uname + ", which may be from another vendor"
	}
	if problem != "" {
		x.markUnknown(hosts, problem)
		return
	}

	// A CVE that the newest installed kernel does not have only needs a reboot. The
	// findings are cloned because match caches them.
	findings := slices.Clone(x.match(c, running))
	remaining := x.match(c, newest)
	byCVE := func(f advisory.Finding, cve string) int { return strings.Compare(f.CVE, cve) }
	for i := range findings {
		if _, found := slices.BinarySearchFunc(remaining, findings[i].CVE, byCVE); !found {
			findings[i].Status = fleet.StillRunning
		}
	}

	// Hosts that differ only in their older kernels share a row.
	i := slices.IndexFunc(x.packages, func(e exposed) bool {
		sameKernel := e.running == runningKernel && e.Package == running && e.release == c.data.Release
		return sameKernel && slices.Equal(e.findings, findings)
	})
	if i >= 0 {
		x.packages[i].hosts.include(hosts)
	} else {
		x.add(c, running, runningKernel, findings, hosts)
	}
}

// matchReplaced adds the CVEs that are fixed on disk, but remain in a process that runs the old version.
// If the installed version still has a CVE, matchInstalled has already reported it.
func (x *exposure) matchReplaced() error {
	type replaced struct {
		class *hostClass
		advisory.Package
		programs string
	}
	var all groups[replaced]
	err := x.eachRow("replaced", "Name, FullVersion, Source, SourceVersion, Module, Programs", allRows, func(h *exposedHost, s *sqlite3.Stmt) {
		r := replaced{class: h.class, Package: packageAt(s, 1), programs: s.ColumnText(6)}
		if h.class == nil || h.class.data.Release.IsKernel(r.Package) {
			return // there is no data for the host, or matchKernels covers the package
		}
		if r.Version == "" {
			x.doubtUnknownVersion(h, r.Package, r.programs)
			return
		}
		all.add(x, r, x.index[h.key])
	})
	if err != nil {
		return err
	}

	installed := map[string][]exposed{}
	for _, e := range x.packages {
		installed[e.Name] = append(installed[e.Name], e)
	}
	byName := map[string][]replaced{}
	for _, r := range all.keys {
		byName[r.Name] = append(byName[r.Name], r)
	}

	// Work name by name, so that hostsByCVE runs once for each. A host can report thousands of
	// installed and replaced versions under one name.
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		unfixed := x.hostsByCVE(installed[name])
		for _, r := range byName[name] {
			if err := x.checkLimits(); err != nil {
				return err
			}
			findings := x.matchWithinQuota(r.class, r.Package, all.hosts[r])
			for _, e := range groupByFixedHosts(findings, all.hosts[r], unfixed) {
				x.add(r.class, r.Package, r.programs, e.findings, e.hosts)
			}
		}
	}
	return nil
}

// doubtUnknownVersion makes a host unknown if a replaced package, whose version it did not
// report, may be vulnerable. programs names what still runs the package.
func (x *exposure) doubtUnknownVersion(h *exposedHost, p advisory.Package, programs string) {
	if programs == "" {
		// Hosts report a package whose unpacking was interrupted as replaced, without any programs.
		h.addDoubt(p.Name + " is half-installed: install it again")
		return
	}

	// The search by Lists counts against the host's quota.
	if !h.charge(matchCost{effort: h.class.data.Effort(p)}) {
		return
	}
	if p.Source == "" || h.class.data.Lists(p, x.only) {
		h.addDoubt(fmt.Sprintf("an unknown, replaced version of %s is still running: restart %s", p.Name, programs))
	}
}

// hostsByCVE returns the hosts on which each CVE affects one of the packages.
func (x *exposure) hostsByCVE(packages []exposed) map[string]hostSet {
	hosts := map[string]hostSet{}
	for _, e := range packages {
		for _, f := range e.findings {
			if hosts[f.CVE] == nil {
				hosts[f.CVE] = x.newSet()
			}
			hosts[f.CVE].include(e.hosts)
		}
	}
	return hosts
}

// groupByFixedHosts groups the findings of a replaced package by the hosts that have installed their fix.
func groupByFixedHosts(findings []advisory.Finding, hosts hostSet, unfixed map[string]hostSet) (parts []exposed) {
	for _, f := range findings {
		_, fixed := hosts.split(unfixed[f.CVE])
		i := slices.IndexFunc(parts, func(e exposed) bool { return slices.Equal(e.hosts, fixed) })
		if i < 0 {
			i = len(parts)
			parts = append(parts, exposed{hosts: fixed})
		}
		f.Status = fleet.StillRunning
		parts[i].findings = append(parts[i].findings, f)
	}
	return parts
}

// readAcceptances finds the CVEs whose risk an operator has accepted, and on which hosts.
func (x *exposure) readAcceptances(now time.Time) {
	x.acceptances = map[string]*acceptance{}
	if x.at != nil { // today's decisions do not excuse a past day
		return
	}

	store := x.q.Store
	byLabels := map[string]hostSet{}
	for _, d := range store.Definitions(fleet.RiskAcceptanceType, "", "", 0) {
		a, err := advisory.ParseAcceptance(store.DefinedContent(d.Newest().Content))
		if d.Newest().Removed || err != nil || !now.Before(a.End()) {
			continue
		}

		key := strings.Join(a.Labels, "\n")
		if byLabels[key] == nil {
			byLabels[key] = x.newSet()
			for i, h := range x.hosts {
				if n := store.Node(h.id); n != nil && a.Covers(n.Labels) {
					byLabels[key].add(i)
				}
			}
		}
		x.acceptances[d.Name] = &acceptance{a, byLabels[key]}
	}
}
