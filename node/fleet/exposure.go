package fleet

import (
	"fmt"
	"strings"
)

// Definition types for vulnerabilities and hardening.
const (
	AdvisoriesType       = "Advisories"
	RiskAcceptanceType   = "RiskAcceptance"
	HardeningContentType = "HardeningContent"

	HardeningGroupType     = "HardeningGroup"
	HardeningExceptionType = "HardeningException"
)

// ExposureStatus is the state of a CVE in a package.
type ExposureStatus string

// The values of ExposureStatus.
const (
	FixAvailable      ExposureStatus = "fix available"
	NeedsSubscription ExposureStatus = "needs subscription"
	NoFixYet          ExposureStatus = "no fix yet"
	StillRunning      ExposureStatus = "still running" // the fix is installed, but the kernel or a process is older
	ExposureUnknown   ExposureStatus = "unknown"       // the advisory's versions are malformed
)

// ExposureStatuses is in the order of precedence: a host counts under the first that one of its packages has.
var ExposureStatuses = []ExposureStatus{FixAvailable, NeedsSubscription, NoFixYet, StillRunning, ExposureUnknown}

// ExposureCounts describes the counts by status, as in "2 fix available, 1 still running".
func ExposureCounts(byStatus map[ExposureStatus]int) string {
	var parts []string
	for _, status := range ExposureStatuses {
		if n := byStatus[status]; n > 0 {
			parts = append(parts, fmt.Sprint(n, " ", status))
		}
	}
	return strings.Join(parts, ", ")
}

// DescribeExposureRequest asks which vulnerabilities the hosts have.
type DescribeExposureRequest struct {
	CVE       string   `json:"CVE,omitempty"`       // only this one, with its findings
	Exploited bool     `json:"Exploited,omitempty"` // only those in CISA's catalog
	Only      []NodeID `json:"Only,omitempty"`      // empty means all hosts
	ByHost    bool     `json:"ByHost,omitempty"`    // fill ByHost instead of Vulnerabilities
}

// DescribeExposureResult lists vulnerabilities, the most urgent first.
type DescribeExposureResult struct {
	Vulnerabilities []Vulnerability `json:"Vulnerabilities"`
	ByHost          []HostExposure  `json:"ByHost,omitempty"`

	DataUntil map[string]Instant `json:"DataUntil"` // the newest advisory of each release that was used

	Hosts    int            `json:"Hosts"`
	Unknown  []UnknownFacts `json:"Unknown"` // the hosts that may have other vulnerabilities
	Warnings []string       `json:"Warnings,omitempty"`

	// NotAffected counts the hosts that are neither affected nor unknown. It is set only in the answer
	// about one CVE.
	NotAffected *int `json:"NotAffected,omitempty"`
}

// Vulnerability is a CVE and the hosts that it affects.
type Vulnerability struct {
	CVE       string   `json:"CVE"`
	Summary   string   `json:"Summary"`
	Severity  string   `json:"Severity"` // critical, high, medium, low, negligible or empty
	Exploited bool     `json:"Exploited"`
	Packages  []string `json:"Packages"` // source packages

	Hosts      int                    `json:"Hosts"` // affected, without those in Accepted
	ByStatus   map[ExposureStatus]int `json:"ByStatus"`
	Accepted   int                    `json:"Accepted"`
	Acceptance string                 `json:"Acceptance,omitempty"` // its end and reason

	Findings []ExposureFinding `json:"Findings,omitempty"`
}

// ExposureFinding is a version of a package, and the hosts on which a CVE affects it.
type ExposureFinding struct {
	Release      string         `json:"Release"`
	Package      string         `json:"Package"`
	Version      string         `json:"Version"`
	Status       ExposureStatus `json:"Status"`
	FixedVersion string         `json:"FixedVersion,omitempty"`
	Advisory     string         `json:"Advisory"`
	Running      string         `json:"Running,omitempty"` // "kernel", or the programs that run a replaced version
	Accepted     bool           `json:"Accepted,omitempty"`
	Hosts        []string       `json:"Hosts"` // names
}

// HostExposure counts the CVEs of a host that are not accepted.
type HostExposure struct {
	InstanceId NodeID                 `json:"InstanceId"`
	Name       string                 `json:"Name"`
	ByStatus   map[ExposureStatus]int `json:"ByStatus"`
	Exploited  []string               `json:"Exploited"`
}
