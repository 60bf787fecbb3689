package audit

import "fleet/node/protocol/auditformat"

// ExportReport is the name by which the Go library of release 0.4.0 exposed this type.
type ExportReport = auditformat.ExportReport
