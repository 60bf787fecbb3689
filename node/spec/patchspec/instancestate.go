package patchspec

import "fleet/node/ssm"

// InstanceState is SSM's InstancePatchState: the result of a host's last scan or installation.
type InstanceState struct {
	AvailableSecurityUpdateCount     *int     `json:"AvailableSecurityUpdateCount,omitzero"`
	BaselineId                       string   `json:"BaselineId"`
	CriticalNonCompliantCount        *int     `json:"CriticalNonCompliantCount,omitzero"`
	FailedCount                      int      `json:"FailedCount"`
	InstallOverrideList              string   `json:"InstallOverrideList,omitzero"`
	InstalledCount                   int      `json:"InstalledCount"`
	InstalledOtherCount              int      `json:"InstalledOtherCount"`
	InstalledPendingRebootCount      *int     `json:"InstalledPendingRebootCount,omitzero"`
	InstalledRejectedCount           *int     `json:"InstalledRejectedCount,omitzero"`
	InstanceId                       string   `json:"InstanceId"`
	LastNoRebootInstallOperationTime ssm.Time `json:"LastNoRebootInstallOperationTime,omitzero"`
	MissingCount                     int      `json:"MissingCount"`
	NotApplicableCount               int      `json:"NotApplicableCount"`
	Operation                        string   `json:"Operation"`
	OperationEndTime                 ssm.Time `json:"OperationEndTime"`
	OperationStartTime               ssm.Time `json:"OperationStartTime"`
	OtherNonCompliantCount           *int     `json:"OtherNonCompliantCount,omitzero"`
	OwnerInformation                 string   `json:"OwnerInformation,omitzero"`
	PatchGroup                       string   `json:"PatchGroup"`
	RebootOption                     string   `json:"RebootOption,omitzero"`
	SecurityNonCompliantCount        *int     `json:"SecurityNonCompliantCount,omitzero"`
	SnapshotId                       string   `json:"SnapshotId,omitzero"`
	UnreportedNotApplicableCount     *int     `json:"UnreportedNotApplicableCount,omitzero"`
}
