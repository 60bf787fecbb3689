package ops

// A Quota limits how many requests a voter works on at once, for all operations that share it.
// Further requests wait. Every request also counts against its caller's request rate and
// connections. See docs/reference/quotas.md.
type Quota struct {
	Name      string // a plural, for messages
	PerCaller int
	Total     int
}

// perConnection is too high to be reached. Only the limits on connections then apply, since each
// connection carries one request.
const perConnection = 1 << 30

var (
	// One caller must not use all the calls with which a voter forwards changes to the leader.
	changes = Quota{Name: "changes", PerCaller: 32, Total: perConnection}

	// Reads can spend seconds waiting for an offline voter, so a low limit would stall clients.
	reads = Quota{Name: "reads", PerCaller: 32, Total: perConnection}

	// A survey compares all hosts with all standing work or all operators.
	surveys = Quota{Name: "surveys", PerCaller: 2, Total: 4}

	// Queries also take turns in package inventorydb, after they have waited for other voters.
	queries = Quota{Name: "queries", PerCaller: 32, Total: perConnection}

	// A probe makes the voter contact hosts or a sink, and wait for them.
	probes = Quota{Name: "probes", PerCaller: 16, Total: perConnection}

	// A stream can last for hours, so another one cannot wait for its slot.
	streams = Quota{Name: "streams", PerCaller: perConnection, Total: perConnection}

	localCalls = Quota{Name: "local calls", PerCaller: perConnection, Total: perConnection}
)
