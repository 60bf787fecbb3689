package inventoryspec

import "time"

// PatchSummary is a row of the inventory type AWS:PatchSummary.
type PatchSummary struct {
	PatchGroup                       string    `help:"the host's PatchGroup label at the time of the scan"`
	BaselineId                       string    `help:"baseline used for the scan"`
	SnapshotId                       string    `help:"identifies the baseline's content at that time"`
	OwnerInformation                 string    `help:"operator's note"`
	InstalledCount                   Number    `help:"approved and installed"`
	InstalledPendingRebootCount      Number    `help:"installed, pending a reboot"`
	InstalledOtherCount              Number    `help:"installed, but not in the baseline"`
	InstalledRejectedCount           Number    `help:"installed, but since rejected"`
	NotApplicableCount               Number    `help:"approved, but not applicable to this host"`
	UnreportedNotApplicableCount     Number    `help:"not applicable and not listed individually"`
	MissingCount                     Number    `help:"approved, but not installed"`
	FailedCount                      Number    `help:"approved, but could not be installed"`
	OperationType                    string    `help:"Scan or Install"`
	OperationStartTime               time.Time `help:"when the last operation started"`
	OperationEndTime                 time.Time `help:"when the last operation ended"`
	InstallOverrideList              string    `help:"list that was used instead of the baseline"`
	RebootOption                     string    `help:"RebootIfNeeded or NoReboot"`
	LastNoRebootInstallOperationTime time.Time `help:"time of the last installation without a reboot"`
	ExecutionId                      string    `help:"command ID"`
	NonCompliantSeverity             string    `help:"highest severity of the missing patches"`
	SecurityNonCompliantCount        Number    `help:"missing security fixes, critical ones included"`
	CriticalNonCompliantCount        Number    `help:"missing critical patches"`
	OtherNonCompliantCount           Number    `help:"other missing patches"`
	NeedsReboot                      string    `help:"why the host needs a reboot; empty if it does not"`
	Problem                          string    `help:"why the scan or installation failed"`
	Drained                          string    `help:"why the host is not back in service"`
	Stopped                          string    `help:"services that were running before the installation but not after it"`
	ToMerge                          string    `help:"new configuration files from packages that have not been merged"`
	Notes                            string    `help:"other problems during the operation"`
	Product                          string    `help:"operating system that the patches are for: Debian12"`
	ScanFormat                       Number    `help:"2 if the agent verifies its sources and whole transactions; empty for older agents"`
	Unknown                          string    `help:"why the scan cannot establish compliance, and the remedy; empty if it can"`
	Stale                            string    `help:"why the scan no longer describes the host; empty if it does"`
	PendingCount                     Number    `help:"packages with an available update, approved or not"`
	SecurityWaitingCount             Number    `help:"security fixes waiting for their approval date"`
	SecurityRejectedCount            Number    `help:"security fixes that the baseline rejects"`
	SecurityPinnedCount              Number    `help:"security fixes that the host pins, holds or excludes"`
	SecurityUnapprovedCount          Number    `help:"security fixes that no rule approves"`
	NeedsRestart                     string    `help:"running programs whose executable was replaced"`
	Snapshot                         string    `help:"the package snapshot that replaced the repositories" trailing:"true"`
	SnapshotTime                     time.Time `help:"when the snapshot's indexes were downloaded" trailing:"true"`
	SnapshotRequested                string    `help:"the snapshot or label that the scan named; empty for the host's default" trailing:"true"`
	StoppedTime                      time.Time `help:"since when the services in Stopped have been down" trailing:"true"`
	StoppedExecutionId               string    `help:"ID of the command that found them down" trailing:"true"`
	Snaps                            string    `help:"installed snaps, which patching does not cover" trailing:"true"`
	ReleaseSuite                     string    `help:"the suite that fleet:release selects, or none; empty for older agents" trailing:"true"`
}

// Patch is a row of the inventory type AWS:PatchCompliance.
type Patch struct {
	Title          string    `help:"package or patch"`
	KBId           string    `help:"name and version: openssl.amd64:3.0.17-1"`
	Classification string    `help:"Security, Bugfix, ..."`
	Severity       string    `help:"Critical, Important, ..."`
	State          string    `help:"Installed, Missing, Failed, InstalledOther, InstalledRejected, InstalledPendingReboot or NotApplicable"`
	InstalledTime  time.Time `help:"when it was installed"`
	Version        string    `help:"the installed version"`
	Since          time.Time `help:"when the patch became available"`
	Reason         string    `help:"why it is not approved, or could not be installed"`
	Level          string    `help:"compliance level from the baseline: CRITICAL, HIGH, ..."`
	IDs            string    `help:"advisories and CVEs, comma-separated"`
	Repository     string    `help:"repository that offers the patch"`
	Replacement    string    `help:"package that obsoletes this one and has the version in KBId"`
}

// PatchChange is a row of the inventory type Fleet:PatchChange.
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
