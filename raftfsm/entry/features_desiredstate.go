package entry

// Feature levels of checks and associations.
const (
	PackageCheckLevel  uint32 = 7 // older hosts reject a check of a software package, instead of installing it
	FailureReasonLevel uint32 = 7 // the audit line about a failed association has the host's reason
)
