package entry

// Feature levels of checks and associations.
const (
	PackageCheckLevel uint32 = 7 // older hosts reject a check of a software package, instead of installing it
)
