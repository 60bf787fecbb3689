package ops

// A Quota limits how many requests a voter works on at once, for all operations that share it.
// Further requests wait. Every request also counts against its caller's request rate and
// connections. See docs/reference/quotas.md.
type Quota struct {
	Name      string // a plural, for messages
	PerCaller int
	Total     int
}

// unlimited is too high to be reached. Only the limits on connections then apply, since each
// connection carries one request.
const unlimited = 1 << 30

var (
	// A voter can forward only a limited number of changes to the leader at once, and one caller must
	// not use up that capacity.
	changes = Quota{Name: "changes", PerCaller: 32, Total: unlimited}

	// Reads can spend seconds waiting for an offline voter, so a low limit would stall clients.
	reads = Quota{Name: "reads", PerCaller: 32, Total: unlimited}

	// A survey, such as the preview of a change or a review of access, is expensive: it compares
	// every host with all scheduled work or all operators.
	surveys = Quota{Name: "surveys", PerCaller: 2, Total: 4}

	// Inventory queries need no total here. After they have waited for other voters, package
	// inventorydb limits how many run at once.
	queries = Quota{Name: "queries", PerCaller: 32, Total: unlimited}

	// A probe makes the voter contact hosts or a notification's destination, and wait for them.
	probes = Quota{Name: "probes", PerCaller: 16, Total: unlimited}

	// A stream can last for hours, which is too long for another one to wait.
	streams = Quota{Name: "streams", PerCaller: unlimited, Total: unlimited}

	localCalls = Quota{Name: "local calls", PerCaller: unlimited, Total: unlimited}
)
