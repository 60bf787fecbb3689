package fleet

import "strings"

// plainWording pairs each text that cannot change with a clearer one. Earlier pairs win.
var plainWording = strings.NewReplacer(
	ReasonNotDelivered, "the host was unreachable until the delivery timeout",
	ReasonNotTaken, "the host did not accept the command before the delivery timeout: ",
	ReasonNotReported, "the host accepted the command, but sent no result before it expired",
	ReasonSilentReleased, "the host stopped responding after it was told to start: the command may have run",
	ReasonSilentBegun, "the host started the command, then stopped responding",
	ReasonOutputCut, "a background process kept the output open; its later output is lost",
	"before its result came", "before it sent a result",
	"before it was known to have begun the command", "before it reported starting the command",
	"its turn did not come before the time to begin was over", "not started: no concurrency slot became free before the deadline",
	"it was not begun: ", "not started: ",
	"failed or fell silent in their turn", "failed or stopped responding",

	`the document has no parameter "FleetQuotingNeedsUpgrade"`, "upgrade this host: it would run a value with shell syntax as code",

	reasonPlatformPrecondition+"Linux]", "skipped: it runs only on Linux",
	reasonPlatformPrecondition+"MacOS]", "skipped: it runs only on macOS",
	reasonPlatformPrecondition+"Windows]", "skipped: it runs only on Windows",

	" voters answer: one less and nothing can be decided", " voters reachable: if one fails, you cannot run commands",
	" voters answer: nothing can be decided", " voters reachable: no quorum, so you cannot run commands",
	" voters answer, and none leads: nothing can be decided now", " voters reachable, but there is no leader, so you cannot run commands",
)

// PlainReason rewords a stored reason or a health message for people. Use it only for display:
// reason codes and scripts match the original.
func PlainReason(reason string) string { return plainWording.Replace(reason) }
