package ops

import (
	"fleet/node/fleet"
	"fleet/node/ssm"
)

// The operations of the API. Those that change definitions, such as documents and roles, are not
// listed, because they are generated from definition.Types. A row has one of these forms:
//
//	Op[Request, Result]{add(name, class, permission, quota)}   returns one result
//	Stream[Request]{add(name, class, permission, quota)}       returns a stream
//	add(name, class, permission, quota)                        declares no types
//	signed[Request, Result](name)                              an Op with add(name, Signed, name, changes)
//
// add registers the operation in All. The class is the kind of authorization that it requires.
// Related operations share a permission, so that is often the name of another row. The quota, such as
// reads or surveys, limits how many requests a server works on at once; see quota.go.
var (
	// Changes. The operator signs each request.
	CreateActivation          = signed[ssm.CreateActivationRequest, ssm.CreateActivationResult]("CreateActivation")
	DeleteActivation          = signed[ssm.DeleteActivationRequest, ssm.DeleteActivationResult]("DeleteActivation")
	AddTagsToResource         = signed[ssm.AddTagsToResourceRequest, ssm.AddTagsToResourceResult]("AddTagsToResource")
	RemoveTagsFromResource    = signed[ssm.RemoveTagsFromResourceRequest, ssm.RemoveTagsFromResourceResult]("RemoveTagsFromResource")
	DeregisterManagedInstance = signed[ssm.DeregisterManagedInstanceRequest, ssm.DeregisterManagedInstanceResult]("DeregisterManagedInstance")
	RenameNode                = signed[fleet.RenameNodeRequest, fleet.RenameNodeResult]("RenameNode")
	SendCommand               = signed[ssm.SendCommandRequest, ssm.SendCommandResult]("SendCommand")
	CancelCommand             = signed[ssm.CancelCommandRequest, ssm.CancelCommandResult]("CancelCommand")
	PutTarget                 = signed[fleet.PutTargetRequest, fleet.TargetView]("PutTarget")
	DeleteTarget              = signed[fleet.DeleteTargetRequest, fleet.DeleteTargetResult]("DeleteTarget")
	ScheduleBackup            = signed[fleet.ScheduleBackupRequest, fleet.BackupScheduleView]("ScheduleBackup")
	ChangeQuorum              = signed[fleet.ChangeQuorumRequest, fleet.ChangeQuorumResult]("ChangeQuorum")
	CreateOperator            = signed[fleet.CreateOperatorRequest, fleet.CreateOperatorResult]("CreateOperator")
	DeleteOperator            = signed[fleet.DeleteOperatorRequest, fleet.DeleteOperatorResult]("DeleteOperator")
	PutOperator               = signed[fleet.PutOperatorRequest, fleet.CreateOperatorResult]("PutOperator")
	RotateGossipKey           = signed[fleet.RotateGossipKeyRequest, fleet.RotateGossipKeyResult]("RotateGossipKey")
	RotateSecretKey           = signed[fleet.RotateSecretKeyRequest, fleet.RotateSecretKeyResult]("RotateSecretKey")
	ResumeAutomation          = Op[fleet.ResumeAutomationRequest, struct{}]{add("ResumeAutomation", Signed, Everything, changes)}
	SilenceWarning            = signed[fleet.Silence, struct{}]("SilenceWarning")
	SignalExecution           = signed[fleet.SignalExecutionRequest, fleet.SignalExecutionResult]("SignalExecution")
	CreateLease               = signed[fleet.CreateLeaseRequest, fleet.CreateLeaseResult]("CreateLease")
	RevokeLease               = signed[fleet.RevokeLeaseRequest, fleet.RevokeLeaseResult]("RevokeLease")

	// ApplyChange makes several changes at once. It needs no permission, because each is authorized separately.
	ApplyChange = signed[fleet.ApplyChangeRequest, struct{}]("ApplyChange")

	// Reads of the caller's identity, and of hosts and their enrollment.
	GetCallerIdentity           = Op[fleet.GetCallerIdentityRequest, fleet.GetCallerIdentityResult]{add("GetCallerIdentity", Read, "GetCallerIdentity", reads)}
	DescribeInstanceInformation = Op[ssm.DescribeInstanceInformationRequest, ssm.DescribeInstanceInformationResult]{add("DescribeInstanceInformation", Read, "DescribeNodes", reads)}
	DescribeNodes               = Op[fleet.DescribeNodesRequest, fleet.DescribeNodesResult]{add("DescribeNodes", Read, "DescribeNodes", reads)}
	ListTagsForResource         = Op[ssm.ListTagsForResourceRequest, ssm.ListTagsForResourceResult]{add("ListTagsForResource", Read, "DescribeNodes", reads)}
	DescribeActivations         = Op[ssm.DescribeActivationsRequest, ssm.DescribeActivationsResult]{add("DescribeActivations", Read, "DescribeActivations", reads)}

	// Operators, their logins and their access.
	DescribeOperators  = Op[fleet.DescribeOperatorsRequest, fleet.DescribeOperatorsResult]{add("DescribeOperators", Read, "DescribeOperators", reads)}
	DescribeLeases     = Op[fleet.DescribeLeasesRequest, fleet.DescribeLeasesResult]{add("DescribeLeases", Read, "DescribeOperators", reads)}
	PlanLogin          = Op[fleet.PlanLoginRequest, fleet.PlanLoginResult]{add("PlanLogin", Read, "DescribeOperators", reads)}
	ReportRefusedLogin = Op[fleet.ReportRefusedLoginRequest, struct{}]{add("ReportRefusedLogin", Read, "DescribeOperators", reads)}
	DescribeDependents = Op[fleet.DescribeDependentsRequest, fleet.DescribeDependentsResult]{add("DescribeDependents", Read, "DescribeOperators", surveys)}
	CheckAccess        = Op[fleet.CheckAccessRequest, fleet.CheckAccessResult]{add("CheckAccess", Read, "DescribeOperators", reads)}
	DescribeHostAccess = Op[fleet.DescribeHostAccessRequest, fleet.DescribeHostAccessResult]{add("DescribeHostAccess", Read, "DescribeOperators", surveys)}

	// Stored configuration, and the work that it schedules.
	DescribeTargets          = Op[fleet.DescribeTargetsRequest, fleet.DescribeTargetsResult]{add("DescribeTargets", Read, "DescribeNodes", reads)}
	DescribeDefinitions      = Op[fleet.DescribeDefinitionsRequest, fleet.DescribeDefinitionsResult]{add("DescribeDefinitions", Read, "DescribeDefinitions", reads)}
	DescribeStores           = Op[fleet.DescribeStoresRequest, fleet.DescribeStoresResult]{add("DescribeStores", Read, "DescribeDefinitions", reads)}
	GetManifest              = Stream[fleet.GetManifestRequest]{add("GetManifest", Read, "DescribeDefinitions", streams)}
	DescribeWindows          = Op[fleet.DescribeWindowsRequest, fleet.DescribeWindowsResult]{add("DescribeWindows", Read, "DescribeDefinitions", reads)}
	DescribeCoverage         = Op[fleet.DescribeCoverageRequest, fleet.DescribeCoverageResult]{add("DescribeCoverage", Read, "DescribeDefinitions", surveys)}
	PreviewChanges           = Op[fleet.PreviewChangesRequest, fleet.PreviewChangesResult]{add("PreviewChanges", Read, "DescribeDefinitions", surveys)}
	DescribeRunbooks         = Op[fleet.DescribeRunbooksRequest, fleet.DescribeRunbooksResult]{add("DescribeRunbooks", Read, "DescribeDefinitions", reads)}
	DescribeAssociations     = Op[fleet.DescribeAssociationsRequest, fleet.DescribeAssociationsResult]{add("DescribeAssociations", Read, "DescribeDefinitions", reads)}
	DescribeAssociationHosts = Op[fleet.DescribeAssociationHostsRequest, fleet.DescribeAssociationHostsResult]{add("DescribeAssociationHosts", Read, "DescribeDefinitions", reads)}
	DescribeAssociationRuns  = Op[fleet.DescribeAssociationRunsRequest, fleet.DescribeAssociationRunsResult]{add("DescribeAssociationRuns", Read, "GetCommandOutput", probes)}

	DescribeAssociationHistory = Op[fleet.DescribeAssociationHistoryRequest, fleet.DescribeAssociationHistoryResult]{add("DescribeAssociationHistory", Read, "DescribeDefinitions", probes)}

	// Runs, commands and their output.
	DescribeExecutions     = Op[fleet.DescribeExecutionsRequest, fleet.DescribeExecutionsResult]{add("DescribeExecutions", Read, "ListCommands", reads)}
	DescribePatchRuns      = Op[fleet.DescribePatchRunsRequest, fleet.DescribePatchRunsResult]{add("DescribePatchRuns", Read, "ListCommands", reads)}
	ListCommands           = Op[ssm.ListCommandsRequest, ssm.ListCommandsResult]{add("ListCommands", Read, "ListCommands", reads)}
	ListCommandInvocations = Op[ssm.ListCommandInvocationsRequest, ssm.ListCommandInvocationsResult]{add("ListCommandInvocations", Read, "ListCommands", reads)}
	ListSessionSummaries   = Op[fleet.ListSessionSummariesRequest, fleet.ListSessionSummariesResult]{add("ListSessionSummaries", Read, "ListCommands", reads)}
	GetCommandInvocation   = Op[ssm.GetCommandInvocationRequest, ssm.GetCommandInvocationResult]{add("GetCommandInvocation", Read, "GetCommandOutput", reads)}
	GetCommandOutput       = Stream[fleet.GetCommandOutputRequest]{add("GetCommandOutput", Read, "GetCommandOutput", streams)}
	WatchCommand           = Stream[fleet.WatchCommandRequest]{add("WatchCommand", Read, "GetCommandOutput", streams)}

	// Events and the audit trail.
	DescribeNotifications = Op[fleet.DescribeNotificationsRequest, fleet.DescribeNotificationsResult]{add("DescribeNotifications", Read, "DescribeDefinitions", reads)}
	ListEvents            = Stream[fleet.ListEventsRequest]{add("ListEvents", Read, "ListEvents", streams)}
	ListAudit             = Stream[fleet.ListAuditRequest]{add("ListAudit", Read, "ListAudit", streams)}
	ListPastAccess        = Stream[fleet.ListPastAccessRequest]{add("ListPastAccess", Read, "ListAudit", streams)}
	ExportAudit           = Stream[fleet.ExportAuditRequest]{add("ExportAudit", Read, "ListAudit", streams)}
	VerifyAudit           = Stream[fleet.VerifyAuditRequest]{add("VerifyAudit", Read, "ListAudit", streams)}

	// Inventory.
	DescribeExposure = Stream[fleet.DescribeExposureRequest]{add("DescribeExposure", Read, "QueryInventory", queries)}
	QueryInventory   = Op[fleet.QueryInventoryRequest, fleet.QueryInventoryResult]{add("QueryInventory", Read, "QueryInventory", queries)}

	// The cluster's health, keys and recovery.
	DescribeQuorum          = Op[fleet.DescribeQuorumRequest, fleet.DescribeQuorumResult]{add("DescribeQuorum", Read, "DescribeQuorum", reads)}
	DescribeGossipKey       = Op[fleet.DescribeGossipKeyRequest, fleet.DescribeGossipKeyResult]{add("DescribeGossipKey", Read, "DescribeQuorum", reads)}
	DescribeSecretKey       = Op[fleet.DescribeSecretKeyRequest, fleet.DescribeSecretKeyResult]{add("DescribeSecretKey", Read, "DescribeQuorum", reads)}
	CompareSecret           = Op[fleet.CompareSecretRequest, fleet.CompareSecretResult]{add("CompareSecret", Read, "DescribeDefinitions", reads)}
	DescribeBackupSchedules = Op[fleet.DescribeBackupSchedulesRequest, fleet.DescribeBackupSchedulesResult]{add("DescribeBackupSchedules", Read, "DescribeQuorum", reads)}
	GetStatus               = Op[fleet.GetStatusRequest, fleet.GetStatusResult]{add("GetStatus", Read, "DescribeQuorum", reads)}
	GetTrust                = Op[fleet.GetTrustRequest, fleet.GetTrustResult]{add("GetTrust", Read, "DescribeQuorum", reads)}
	DescribeRootKey         = Op[fleet.DescribeRootKeyRequest, fleet.DescribeRootKeyResult]{add("DescribeRootKey", Read, "DescribeQuorum", reads)}
	PlanResume              = Op[fleet.PlanResumeRequest, fleet.PlanResumeResult]{add("PlanResume", Read, "DescribeDefinitions", surveys)}
	GetCandidate            = Op[fleet.GetCandidateRequest, fleet.GetCandidateResult]{add("GetCandidate", Read, "DescribeQuorum", probes)}

	// Sensitive reads, which must be granted by name.
	CreateBackup = Stream[fleet.CreateBackupRequest]{add("CreateBackup", Guarded, "CreateBackup", streams)}
	GetSecrets   = Op[fleet.GetSecretsRequest, fleet.GetSecretsResult]{add("GetSecrets", Guarded, "GetSecrets", reads)}

	// Connects to a host for a session. The session itself is a command; see authz.Allowed.
	StartSession  = Stream[fleet.StartSessionRequest]{add("StartSession", Guarded, "StartSession", streams)}
	ReplaySession = Stream[fleet.ReplaySessionRequest]{add("ReplaySession", Guarded, "ReplaySession", streams)}

	// Binaries are uploaded for a later command. Uploading requires permission to send that
	// command, so that other operators cannot fill the voters' disks.
	DescribeProgram = Op[fleet.DescribeProgramRequest, fleet.DescribeProgramResult]{add("DescribeProgram", Read, "DescribeNodes", reads)}
	PutProgram      = add("PutProgram", Content, "SendCommand", streams)

	// Restricted because it puts load on hosts, as a command does.
	CollectInventory = Op[fleet.CollectInventoryRequest, fleet.CollectInventoryResult]{add("CollectInventory", Content, "SendCommand", probes)}

	// Restricted because it makes the leader connect to the sink.
	TestNotification = Op[fleet.TestNotificationRequest, fleet.TestNotificationResult]{add("TestNotification", Content, "DefineNotification", probes)}

	// These are served only on the agent's local socket.
	LocalStatus   = add("LocalStatus", Local, "LocalStatus", localCalls)
	LocalWarnings = add("LocalWarnings", Local, "LocalStatus", localCalls)
	LocalNodes    = add("LocalNodes", Local, "LocalNodes", localCalls)
	LocalTrust    = add("LocalTrust", Local, "LocalStatus", localCalls)
	LocalHealth   = add("LocalHealth", Local, "LocalHealth", localCalls)
)
