package fleet

import "strings"

// ReasonOutputCut is part of a result's reason if a background process still held the
// output open when the host stopped reading. Released hosts use this text: do not change it.
const ReasonOutputCut = "a process that it left running still had its output open: what that prints is lost"

// OutputWasCut reports whether a result's reason contains ReasonOutputCut.
func OutputWasCut(reason string) bool { return strings.Contains(reason, ReasonOutputCut) }
