package inventory

import "time"

// PatchSummary is AWS:PatchSummary.
type PatchSummary struct {
	PatchGroup                       string    `help:"the host's PatchGroup label at the time of the scan"`
	BaselineId                       string    `help:"baseline that was compared with"`
	SnapshotId                       string    `help:"what the baseline said at that time"`
	OwnerInformation                 string    `help:"note of the operator"`
	InstalledCount                   Number    `help:"approved and installed"`
	InstalledPendingRebootCount      Number    `help:"installed, and the host must restart"`
	InstalledOtherCount              Number    `help:"installed, and not of the baseline"`
	InstalledRejectedCount           Number    `help:"installed, and rejected since"`
	NotApplicableCount               Number    `help:"approved, and not for this host"`
	UnreportedNotApplicableCount     Number    `help:"the same, and not listed"`
	MissingCount                     Number    `help:"approved and not installed"`
	FailedCount                      Number    `help:"approved, and not to be installed"`
	OperationType                    string    `help:"Scan or Install"`
	OperationStartTime               time.Time `help:"when the last one began"`
	OperationEndTime                 time.Time `help:"when it ended"`
	InstallOverrideList              string    `help:"list that was used instead of the baseline"`
	RebootOption                     string    `help:"RebootIfNeeded or NoReboot"`
	LastNoRebootInstallOperationTime time.Time `help:"last installation that did not restart the host"`
	ExecutionId                      string    `help:"command that did it"`
	NonCompliantSeverity             string    `help:"greatest severity of what is missing"`
	SecurityNonCompliantCount        Number    `help:"missing security fixes, critical ones included"`
	CriticalNonCompliantCount        Number    `help:"missing that are critical"`
	OtherNonCompliantCount           Number    `help:"missing besides these"`
	NeedsReboot                      string    `help:"why the host must restart; empty if it need not"`
	Problem                          string    `help:"why the host could not be looked at, or was not patched"`
	Drained                          string    `help:"why the host is not back in service"`
	Stopped                          string    `help:"services that ran before the installation and not since"`
	ToMerge                          string    `help:"configuration files that packages brought and nobody has merged"`
	Notes                            string    `help:"what went wrong on the way"`
	Product                          string    `help:"system whose patches these are: Debian12"`
	ScanFormat                       Number    `help:"2 if the agent verifies its sources and whole transactions; empty for older agents"`
	Unknown                          string    `help:"why the scan cannot establish compliance, and the remedy; empty if it can"`
	Stale                            string    `help:"why the scan no longer describes the host; empty if it does"`
	PendingCount                     Number    `help:"packages with an available update, approved or not"`
	SecurityWaitingCount             Number    `help:"security fixes that wait for their approval date"`
	SecurityRejectedCount            Number    `help:"security fixes that the baseline rejects"`
	SecurityPinnedCount              Number    `help:"security fixes that the host pins, holds or excludes"`
	SecurityUnapprovedCount          Number    `help:"security fixes that no rule approves"`
	NeedsRestart                     string    `help:"running programs whose executable was replaced"`
}

// Patch is AWS:PatchCompliance.
type Patch struct {
	Title          string    `help:"package or patch"`
	KBId           string    `help:"its name and version: openssl.amd64:3.0.17-1"`
	Classification string    `help:"Security, Bugfix, ..."`
	Severity       string    `help:"Critical, Important, ..."`
	State          string    `help:"Installed, Missing, Failed, InstalledOther, InstalledRejected, InstalledPendingReboot or NotApplicable"`
	InstalledTime  time.Time `help:"when it was installed"`
	Version        string    `help:"the installed version"`
	Since          time.Time `help:"since when the patch is offered"`
	Reason         string    `help:"why it is not approved, or could not be installed"`
	Level          string    `help:"of compliance, as the baseline has it: CRITICAL, HIGH, ..."`
	IDs            string    `help:"advisories and CVEs, with commas"`
	Repository     string    `help:"repository that offers the patch"`
	Replacement    string    `help:"package that obsoletes this one and has the version in KBId"`
}

// PatchChange is Fleet:PatchChange.
type PatchChange struct {
	Time         time.Time `help:"when the installation changed the package"`
	Name         string    `help:"package name"`
	Architecture string    `help:"amd64, x86_64, all, noarch"`
	Action       string    `help:"upgrade, install, downgrade or remove"`
	OldVersion   string    `help:"empty for a new package"`
	NewVersion   string    `help:"empty for a removed package"`
	Result       string    `help:"Success or Failed"`
	Reason       string    `help:"why it failed, or why it was removed"`
	Reboot       string    `help:"rebooted, deferred or no; empty if not recorded"`
	Operator     string    `help:"who signed the command, as recorded by the voter"`
	ExecutionId  string    `help:"command ID"`
	IDs          string    `help:"advisories and CVEs, comma-separated"`
}

// PackagesStamp changes whenever a package database of this host does.
func PackagesStamp() string { return host{"/"}.packagesStamp() }
