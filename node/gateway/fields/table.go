package fields

const paging = " MaxResults NextToken"

// table has a row for the request of each supported operation, and for each structure within an honored
// field. The keys are their names in SSM's service model.
var table = map[string]row{
	// Nodes and activations.
	"DeleteActivation":            {Honored: "ActivationId"},
	"DeregisterManagedInstance":   {Honored: "InstanceId"},
	"DescribeActivations":         {Honored: "Filters" + paging},
	"DescribeInstanceInformation": {Honored: "Filters InstanceInformationFilterList" + paging},
	"GetConnectionStatus":         {Honored: "Target"},
	"CreateActivation": {
		Honored:  "DefaultInstanceName Description ExpirationDate RegistrationLimit Tags",
		Warned:   warned{"IamRole": noIAM},
		Rejected: "RegistrationMetadata",
	},

	// Tags.
	"AddTagsToResource":      {Honored: "ResourceId ResourceType Tags"},
	"ListTagsForResource":    {Honored: "ResourceId ResourceType"},
	"RemoveTagsFromResource": {Honored: "ResourceId ResourceType TagKeys"},

	// Documents.
	"DescribeDocument":             {Honored: "DocumentVersion Name VersionName"},
	"DescribeDocumentPermission":   {Honored: "Name PermissionType" + paging},
	"GetCalendarState":             {Honored: "AtTime CalendarNames"},
	"GetDocument":                  {Honored: "DocumentFormat DocumentVersion Name VersionName"},
	"ListDocumentVersions":         {Honored: "Name" + paging},
	"ListDocuments":                {Honored: "DocumentFilterList Filters" + paging},
	"UpdateDocumentDefaultVersion": {Honored: "DocumentVersion Name"},
	"CreateDocument": {
		Honored:  "Attachments Content DisplayName DocumentFormat DocumentType Name Tags VersionName",
		Warned:   warned{"TargetType": anyTargetType},
		Rejected: "Requires",
	},
	"DeleteDocument": {
		Honored:  "Force Name",
		Rejected: "DocumentVersion VersionName",
	},
	"ModifyDocumentPermission": {
		Honored:  "AccountIdsToRemove Name PermissionType SharedDocumentVersion",
		Rejected: "AccountIdsToAdd",
	},
	"UpdateDocument": {
		Honored: "Attachments Content DisplayName DocumentFormat DocumentVersion Name VersionName",
		Warned:  warned{"TargetType": anyTargetType},
	},

	// Commands.
	"CancelCommand":          {Honored: "CommandId InstanceIds"},
	"GetCommandInvocation":   {Honored: "CommandId InstanceId PluginName"},
	"ListCommandInvocations": {Honored: "CommandId Details Filters InstanceId" + paging},
	"ListCommands":           {Honored: "CommandId Filters InstanceId" + paging},
	"SendCommand": {
		Honored: "Comment DocumentHash DocumentHashType DocumentName DocumentVersion InstanceIds MaxConcurrency MaxErrors " +
			"NotificationConfig OutputS3BucketName OutputS3KeyPrefix Parameters Targets TimeoutSeconds",
		Warned:   warned{"ServiceRoleArn": noIAM, "OutputS3Region": noS3Region, "CloudWatchOutputConfig": noCloudWatch},
		Rejected: "AlarmConfiguration",
	},

	// Parameters.
	"DeleteParameter":         {Honored: "Name"},
	"DeleteParameters":        {Honored: "Names"},
	"DescribeParameters":      {Honored: "Filters ParameterFilters Shared" + paging},
	"GetParameter":            {Honored: "Name WithDecryption"},
	"GetParameterHistory":     {Honored: "Name WithDecryption" + paging},
	"GetParameters":           {Honored: "Names WithDecryption"},
	"GetParametersByPath":     {Honored: "ParameterFilters Path Recursive WithDecryption" + paging},
	"LabelParameterVersion":   {Honored: "Labels Name ParameterVersion"},
	"UnlabelParameterVersion": {Honored: "Labels Name ParameterVersion"},
	"PutParameter": {
		Honored: "AllowedPattern Description Name Overwrite Policies Tags Type Value",
		Warned:  warned{"KeyId": noKMS, "DataType": uncheckedDataType, "Tier": sameLimits},
	},

	// Inventory and compliance.
	"DeleteInventory":                 {Honored: "ClientToken DryRun SchemaDeleteOption TypeName"},
	"GetInventory":                    {Honored: "Aggregators Filters ResultAttributes" + paging},
	"ListComplianceItems":             {Honored: "Filters ResourceIds ResourceTypes" + paging},
	"ListComplianceSummaries":         {Honored: "Filters" + paging},
	"ListInventoryEntries":            {Honored: "Filters InstanceId TypeName" + paging},
	"ListResourceComplianceSummaries": {Honored: "Filters" + paging},
	"PutInventory":                    {Honored: "InstanceId Items"},
	"GetInventorySchema": {
		Honored:  "Aggregator TypeName" + paging,
		Rejected: "SubType",
	},
	"PutComplianceItems": {
		Honored:  "ComplianceType ExecutionSummary Items ResourceId ResourceType UploadType",
		Rejected: "ItemContentHash",
	},

	// Resource data sync.
	"DeleteResourceDataSync": {Honored: "SyncName SyncType"},
	"ListResourceDataSync":   {Honored: "SyncType" + paging},
	"CreateResourceDataSync": {
		Honored:  "S3Destination SyncName SyncType",
		Rejected: "SyncSource",
	},

	// Patching.
	"DeletePatchBaseline":                      {Honored: "BaselineId"},
	"DeregisterPatchBaselineForPatchGroup":     {Honored: "BaselineId PatchGroup"},
	"DescribeAvailablePatches":                 {Honored: "Filters" + paging},
	"DescribeEffectivePatchesForPatchBaseline": {Honored: "BaselineId" + paging},
	"DescribeInstancePatchStates":              {Honored: "InstanceIds" + paging},
	"DescribeInstancePatchStatesForPatchGroup": {Honored: "Filters PatchGroup" + paging},
	"DescribeInstancePatches":                  {Honored: "Filters InstanceId" + paging},
	"DescribePatchBaselines":                   {Honored: "Filters" + paging},
	"DescribePatchGroupState":                  {Honored: "PatchGroup"},
	"DescribePatchGroups":                      {Honored: "Filters" + paging},
	"GetDefaultPatchBaseline":                  {Honored: "OperatingSystem"},
	"GetPatchBaseline":                         {Honored: "BaselineId"},
	"GetPatchBaselineForPatchGroup":            {Honored: "OperatingSystem PatchGroup"},
	"RegisterDefaultPatchBaseline":             {Honored: "BaselineId"},
	"RegisterPatchBaselineForPatchGroup":       {Honored: "BaselineId PatchGroup"},
	"CreatePatchBaseline": {
		Honored: "ApprovalRules ApprovedPatches ApprovedPatchesComplianceLevel ClientToken Description GlobalFilters Name " +
			"OperatingSystem RejectedPatches RejectedPatchesAction Tags",
		Warned: warned{
			"ApprovedPatchesEnableNonSecurity":         alwaysNonSecurity,
			"AvailableSecurityUpdatesComplianceStatus": onlyApproved,
			"Sources": ownRepositories,
		},
	},
	"GetDeployablePatchSnapshotForInstance": {
		Honored:  "InstanceId",
		Warned:   warned{"SnapshotId": noSnapshot},
		Rejected: "BaselineOverride UseS3DualStackEndpoint",
	},
	"UpdatePatchBaseline": {
		Honored: "ApprovalRules ApprovedPatches ApprovedPatchesComplianceLevel BaselineId Description GlobalFilters Name " +
			"RejectedPatches RejectedPatchesAction Replace",
		Warned: warned{
			"ApprovedPatchesEnableNonSecurity":         alwaysNonSecurity,
			"AvailableSecurityUpdatesComplianceStatus": onlyApproved,
			"Sources": ownRepositories,
		},
	},

	// Associations.
	"DeleteAssociation":                     {Honored: "AssociationId InstanceId Name"},
	"DescribeAssociation":                   {Honored: "AssociationId AssociationVersion InstanceId Name"},
	"DescribeAssociationExecutionTargets":   {Honored: "AssociationId ExecutionId Filters" + paging},
	"DescribeAssociationExecutions":         {Honored: "AssociationId Filters" + paging},
	"DescribeEffectiveInstanceAssociations": {Honored: "InstanceId" + paging},
	"DescribeInstanceAssociationsStatus":    {Honored: "InstanceId" + paging},
	"ListAssociationVersions":               {Honored: "AssociationId" + paging},
	"ListAssociations":                      {Honored: "AssociationFilterList" + paging},
	"StartAssociationsOnce":                 {Honored: "AssociationIds"},
	"CreateAssociation": {
		Honored: "ApplyOnlyAtCronInterval AssociationName ComplianceSeverity DocumentVersion InstanceId MaxConcurrency " +
			"MaxErrors Name OutputLocation Parameters ScheduleExpression ScheduleOffset SyncCompliance Tags Targets " +
			"AutomationTargetParameterName",
		Warned:   warned{"AssociationDispatchAssumeRole": noIAM},
		Rejected: "AlarmConfiguration CalendarNames Duration TargetLocations TargetMaps",
	},
	"UpdateAssociation": {
		Honored: "ApplyOnlyAtCronInterval AssociationId AssociationName AssociationVersion ComplianceSeverity " +
			"DocumentVersion MaxConcurrency MaxErrors Name OutputLocation Parameters ScheduleExpression ScheduleOffset " +
			"SyncCompliance Targets " +
			"AutomationTargetParameterName",
		Warned:   warned{"AssociationDispatchAssumeRole": noIAM},
		Rejected: "AlarmConfiguration CalendarNames Duration TargetLocations TargetMaps",
	},

	// Maintenance windows.
	"CancelMaintenanceWindowExecution":                  {Honored: "WindowExecutionId"},
	"DeleteMaintenanceWindow":                           {Honored: "WindowId"},
	"DeregisterTargetFromMaintenanceWindow":             {Honored: "Safe WindowId WindowTargetId"},
	"DeregisterTaskFromMaintenanceWindow":               {Honored: "WindowId WindowTaskId"},
	"DescribeMaintenanceWindowExecutionTaskInvocations": {Honored: "Filters TaskId WindowExecutionId" + paging},
	"DescribeMaintenanceWindowExecutionTasks":           {Honored: "Filters WindowExecutionId" + paging},
	"DescribeMaintenanceWindowExecutions":               {Honored: "Filters WindowId" + paging},
	"DescribeMaintenanceWindowTargets":                  {Honored: "Filters WindowId" + paging},
	"DescribeMaintenanceWindowTasks":                    {Honored: "Filters WindowId" + paging},
	"DescribeMaintenanceWindows":                        {Honored: "Filters" + paging},
	"GetMaintenanceWindow":                              {Honored: "WindowId"},
	"GetMaintenanceWindowExecution":                     {Honored: "WindowExecutionId"},
	"GetMaintenanceWindowExecutionTask":                 {Honored: "TaskId WindowExecutionId"},
	"GetMaintenanceWindowExecutionTaskInvocation":       {Honored: "InvocationId TaskId WindowExecutionId"},
	"GetMaintenanceWindowTask":                          {Honored: "WindowId WindowTaskId"},
	"CreateMaintenanceWindow": {
		Honored: "AllowUnassociatedTargets ClientToken Cutoff Description Duration EndDate Name Schedule ScheduleOffset " +
			"ScheduleTimezone StartDate Tags",
	},
	"DescribeMaintenanceWindowSchedule": {
		Honored: "Filters Targets WindowId" + paging,
		Warned:  warned{"ResourceType": impliedResourceType},
	},
	"DescribeMaintenanceWindowsForTarget": {
		Honored: "Targets" + paging,
		Warned:  warned{"ResourceType": impliedResourceType},
	},
	"RegisterTargetWithMaintenanceWindow": {
		Honored: "ClientToken Description Name Targets WindowId",
		Warned:  warned{"OwnerInformation": notInEvents, "ResourceType": storedResourceType},
	},
	"RegisterTaskWithMaintenanceWindow": {
		Honored: "ClientToken CutoffBehavior Description LoggingInfo MaxConcurrency MaxErrors Name Priority Targets TaskArn " +
			"TaskInvocationParameters TaskParameters TaskType WindowId",
		Warned:   warned{"ServiceRoleArn": noIAM},
		Rejected: "AlarmConfiguration",
	},
	"UpdateMaintenanceWindow": {
		Honored: "AllowUnassociatedTargets Cutoff Description Duration Enabled EndDate Name Replace Schedule ScheduleOffset " +
			"ScheduleTimezone StartDate WindowId",
	},
	"UpdateMaintenanceWindowTarget": {
		Honored: "Description Name Replace Targets WindowId WindowTargetId",
		Warned:  warned{"OwnerInformation": notInEvents},
	},
	"UpdateMaintenanceWindowTask": {
		Honored: "CutoffBehavior Description LoggingInfo MaxConcurrency MaxErrors Name Priority Replace Targets TaskArn " +
			"TaskInvocationParameters TaskParameters WindowId WindowTaskId",
		Warned:   warned{"ServiceRoleArn": noIAM},
		Rejected: "AlarmConfiguration",
	},

	// Automation.
	"DescribeAutomationExecutions":     {Honored: "Filters" + paging},
	"DescribeAutomationStepExecutions": {Honored: "AutomationExecutionId Filters ReverseOrder" + paging},
	"GetAutomationExecution":           {Honored: "AutomationExecutionId"},
	"SendAutomationSignal":             {Honored: "AutomationExecutionId Payload SignalType"},
	"StopAutomationExecution":          {Honored: "AutomationExecutionId Type"},
	"StartAutomationExecution": {
		Honored: "ClientToken DocumentName DocumentVersion MaxConcurrency MaxErrors Mode Parameters TargetMaps " +
			"TargetParameterName Targets",
		Rejected: "AlarmConfiguration Tags TargetLocations TargetLocationsURL",
	},

	// Sessions.
	"DescribeSessions": {Honored: "Filters State" + paging},
	"ResumeSession":    {Honored: "SessionId"},
	"StartSession":     {Honored: "DocumentName Parameters Reason Target"},
	"TerminateSession": {Honored: "SessionId"},

	// Service settings.
	"GetServiceSetting":    {Honored: "SettingId"},
	"ResetServiceSetting":  {Honored: "SettingId"},
	"UpdateServiceSetting": {Honored: "SettingId SettingValue"},

	// Structures within requests.
	"AssociationExecutionFilter":                    {Honored: "Key Type Value"},
	"AssociationExecutionTargetsFilter":             {Honored: "Key Value"},
	"AssociationFilter":                             {Honored: "key value"},
	"AttachmentsSource":                             {Honored: "Key Name Values"},
	"AutomationExecutionFilter":                     {Honored: "Key Values"},
	"CommandFilter":                                 {Honored: "key value"},
	"ComplianceExecutionSummary":                    {Honored: "ExecutionId ExecutionTime ExecutionType"},
	"ComplianceItemEntry":                           {Honored: "Details Id Severity Status Title"},
	"ComplianceStringFilter":                        {Honored: "Key Type Values"},
	"DescribeActivationsFilter":                     {Honored: "FilterKey FilterValues"},
	"DocumentFilter":                                {Honored: "key value"},
	"DocumentKeyValuesFilter":                       {Honored: "Key Values"},
	"InstanceAssociationOutputLocation":             {Honored: "S3Location"},
	"InstanceInformationFilter":                     {Honored: "key valueSet"},
	"InstanceInformationStringFilter":               {Honored: "Key Values"},
	"InstancePatchStateFilter":                      {Honored: "Key Type Values"},
	"InventoryAggregator":                           {Honored: "Aggregators Expression Groups"},
	"InventoryFilter":                               {Honored: "Key Type Values"},
	"InventoryGroup":                                {Honored: "Filters Name"},
	"MaintenanceWindowAutomationParameters":         {Honored: "DocumentVersion Parameters"},
	"MaintenanceWindowFilter":                       {Honored: "Key Values"},
	"MaintenanceWindowTaskParameterValueExpression": {Honored: "Values"},
	"NotificationConfig":                            {Honored: "NotificationArn NotificationEvents NotificationType"},
	"ParameterStringFilter":                         {Honored: "Key Option Values"},
	"ParametersFilter":                              {Honored: "Key Values"},
	"PatchFilter":                                   {Honored: "Key Values"},
	"PatchFilterGroup":                              {Honored: "PatchFilters"},
	"PatchOrchestratorFilter":                       {Honored: "Key Values"},
	"PatchRuleGroup":                                {Honored: "PatchRules"},
	"ResultAttribute":                               {Honored: "TypeName"},
	"SessionFilter":                                 {Honored: "key value"},
	"StepExecutionFilter":                           {Honored: "Key Values"},
	"Tag":                                           {Honored: "Key Value"},
	"Target":                                        {Honored: "Key Values"},
	"InventoryItem": {
		Honored:  "CaptureTime Content SchemaVersion TypeName",
		Rejected: "ContentHash Context",
	},
	"LoggingInfo": {
		Honored: "S3BucketName S3KeyPrefix",
		Warned:  warned{"S3Region": noS3Region},
	},
	"MaintenanceWindowRunCommandParameters": {
		Honored: "DocumentHash DocumentHashType DocumentVersion NotificationConfig OutputS3BucketName OutputS3KeyPrefix " +
			"Parameters TimeoutSeconds",
		Warned: warned{"Comment": ownComment, "ServiceRoleArn": noIAM, "CloudWatchOutputConfig": noCloudWatch},
	},
	"MaintenanceWindowTaskInvocationParameters": {
		Honored:  "Automation RunCommand",
		Rejected: "Lambda StepFunctions",
	},
	"PatchRule": {
		Honored: "ApproveAfterDays ApproveUntilDate ComplianceLevel EnableNonSecurity PatchFilterGroup",
	},
	"ResourceDataSyncS3Destination": {
		Honored:  "BucketName Prefix SyncFormat",
		Warned:   warned{"Region": noS3Region},
		Rejected: "AWSKMSKeyARN DestinationDataSharing",
	},
	"S3OutputLocation": {
		Honored: "OutputS3BucketName OutputS3KeyPrefix",
		Warned:  warned{"OutputS3Region": noS3Region},
	},
}
