package storedreason

import "strings"

// plainWording pairs released texts with clearer ones. Earlier pairs win.
var plainWording = strings.NewReplacer(
	notDelivered, "the host was unreachable until the delivery timeout",
	notTaken, "the host did not accept the command before the delivery timeout: ",
	notReported, "the host accepted the command, but sent no result before it expired",
	silentReleased, "the host stopped responding after it was told to start: the command may have run",
	silentBegun, "the host started the command, then stopped responding",
	outputCut, "a background process kept the output open; its later output is lost",
	"before its result came", "before it sent a result",
	"before it was known to have begun the command", "before it reported starting the command",
	"its turn did not come before the time to begin was over", "not started: no concurrency slot became free before the deadline",
	"it was not begun: ", "not started: ",
	"failed or fell silent in their turn", "failed or stopped responding",

	unknownParameter(needsMarker), "the host needs an upgrade to release 0.6.0 for this command",

	unmetPlatform+"Linux]", "skipped: it runs only on Linux",
	unmetPlatform+"MacOS]", "skipped: it runs only on macOS",
	unmetPlatform+"Windows]", "skipped: it runs only on Windows",
)

// PlainReason implements fleet.PlainReason.
func PlainReason(reason string) string { return plainWording.Replace(reason) }
