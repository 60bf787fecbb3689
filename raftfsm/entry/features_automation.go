package entry

// Feature levels of associations and runbooks that were written for SSM.
const (
	AssociationModeLevel uint32 = 7 // an association can use SSM's scheduling rules, and can run a runbook
	RunbookCallsLevel    uint32 = 7 // runbooks store parameters and read patch states
	PatchDocumentsLevel  uint32 = 7 // commands with the variants of AWS-RunPatchBaseline are patch runs
	StepDestinationLevel uint32 = 7 // a runbook's step passes its output bucket and notification topic to its command
)
