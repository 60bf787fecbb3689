package inventoryspec

import "time"

// The types of hardening scans.
const (
	ScapSummaryType = "Fleet:ScapSummary"
	ScapResultType  = "Fleet:ScapResult"
)

// ScapSummary is a row of the inventory type Fleet:ScapSummary.
type ScapSummary struct {
	Profile            string    `help:"profile of the scan: cis_level1_server"`
	Content            string    `help:"name of the stored content"`
	ContentSHA256      string    `help:"checksum of the content"`
	ContentVersion     string    `help:"version of its benchmark"`
	StartTime          time.Time `help:"when the scan started"`
	EndTime            time.Time `help:"when the scan ended"`
	PassedCount        Number    `help:"rules that passed"`
	FailedCount        Number    `help:"rules that failed"`
	ManualCount        Number    `help:"rules that a person must check"`
	NotApplicableCount Number    `help:"rules that do not apply to this host"`
	ErrorCount         Number    `help:"rules that could not be evaluated"`
	Unknown            string    `help:"why the scan cannot establish compliance; empty if it can"`
	Stale              string    `help:"why the scan is too old; empty if it is not"`
	ResultFile         string    `help:"OpenSCAP's XML results on the host"`
	ResultSHA256       string    `help:"checksum of that file"`
	ExecutionId        string    `help:"command ID"`
	Tailoring          string    `help:"name of the stored tailoring file, if any" trailing:"true"`
	TailoringSHA256    string    `help:"checksum of the tailoring file" trailing:"true"`
	ARFFile            string    `help:"OpenSCAP's ARF report on the host, with what each check found" trailing:"true"`
	ARFSHA256          string    `help:"checksum of that report" trailing:"true"`
	LaterFailure       string    `help:"why a later scan failed, and left these results in place" trailing:"true"`
	TailoringChanges   string    `help:"the rules that the tailoring file leaves out, and the values that it sets" trailing:"true"`
}

// ScapResult is a row of the inventory type Fleet:ScapResult.
type ScapResult struct {
	Profile  string `help:"profile of the scan"`
	Rule     string `help:"rule ID: sshd_disable_root_login"`
	Result   string `help:"pass, fail, manual, notapplicable, informational, error or unknown"`
	Severity string `help:"high, medium, low, info or unknown"`
	Title    string `help:"what the rule requires"`
	Detail   string `help:"why the rule failed" trailing:"true"`
}
