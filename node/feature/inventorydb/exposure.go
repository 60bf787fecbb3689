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
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/advisory"
	"fleet/node/spec/inventoryspec"
)

// exposureTypes are the inventory types that exposure depends on.
var exposureTypes = []string{
	"AWS:InstanceInformation", "AWS:Application", "Fleet:Kernel", inventoryspec.RepositoryType, inventoryspec.ReplacedType,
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

	onlyExploitedRows bool // the SQL of the query selects only known exploited CVEs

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

func (x *exposure) newSet() hostSet { return make(hostSet, (len(x.hosts)+63)/64) }

// computeExposure finds the affected packages, and the hosts that cannot be assessed. cve is "" for all CVEs.
func (q *queryRun) computeExposure(cve string, onlyExploited bool, now time.Time) (*exposure, error) {
	if q.request.Advisories == nil || q.request.Rewind != 0 {
		return nil, fleet.Errorf(fleet.Invalid, "the table cve is not available for a past time of day")
	}

	x := &exposure{queryRun: q, cve: cve, index: map[int64]int{}}
	x.onlyExploitedRows = q.tokens.selectsExploited()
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
