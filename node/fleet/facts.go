package fleet

// QueryInventoryRequest queries the hosts' inventory with SQL. The query and its result cover
// only the hosts that the caller may read.
type QueryInventoryRequest struct {
	Query   string `json:"Query"`
	At      string `json:"At,omitempty"`      // a past day, such as 2026-11-30; absent: the current inventory
	MaxRows int    `json:"MaxRows,omitempty"` // 1 to 100000; absent: 10000

	ListNodes bool     `json:"ListNodes,omitempty"` // fill Nodes in the result
	Exclude   []NodeID `json:"Exclude,omitempty"`   // hosts to leave out of every table

	// RowsOnly skips finding out whose data is missing or stale, which is slow in a large fleet.
	// The result then has only Columns, Rows and More.
	RowsOnly bool `json:"RowsOnly,omitempty"`

	// Only restricts every table to these hosts, so that a query about a few hosts is fast in a
	// large fleet. Empty means all hosts.
	Only []NodeID `json:"Only,omitempty"`

	// Rewind queries the inventory as of this time, at most 48 hours ago, by undoing the changes
	// reported since. A host is never rewound past its first report. Time columns are NULL, and
	// the result's Unknown still describes the present. Rewind cannot be combined with At.
	Rewind Instant `json:"Rewind,omitempty"`
}

// QueryInventoryResult holds the result rows and describes how complete they are.
type QueryInventoryResult struct {
	Columns []string `json:"Columns"`
	Rows    [][]any  `json:"Rows"`           // values are strings, numbers or null
	More    bool     `json:"More,omitempty"` // there are more rows than are shown

	// Hosts is the number of hosts queried. Unknown lists those whose data for this query is
	// missing or stale.
	Hosts   int            `json:"Hosts"`
	Unknown []UnknownFacts `json:"Unknown"`

	// Captured is when the oldest data of the other hosts was collected.
	Captured Instant `json:"Captured,omitempty"`

	Nodes    []QueriedNode `json:"Nodes,omitempty"`    // every host, if ListNodes was set
	NoData   bool          `json:"NoData,omitempty"`   // At is before the start of the history
	Warnings []string      `json:"Warnings,omitempty"` // why the result may mislead
}

// QueriedNode is a host that a query covered.
type QueriedNode struct {
	InstanceId NodeID  `json:"InstanceId"`
	Name       string  `json:"Name"`
	Captured   Instant `json:"Captured,omitempty"` // capture time of the oldest data that the query read
}

// CollectInventoryRequest makes hosts collect their inventory now.
type CollectInventoryRequest struct {
	InstanceIds []NodeID `json:"InstanceIds"` // 1 to 100
}

// CollectInventoryResult reports for each host whether the collection was complete.
type CollectInventoryResult struct {
	Nodes []CollectedInventory `json:"Nodes"`
}

// CollectedInventory is the result of a collection on one host.
type CollectedInventory struct {
	InstanceId NodeID `json:"InstanceId"`
	Name       string `json:"Name"`
	Problem    string `json:"Problem,omitempty"` // why the collection was incomplete; absent on success
}

// UnknownFacts is a host whose data for a query is missing or stale.
type UnknownFacts struct {
	InstanceId NodeID  `json:"InstanceId"`
	Name       string  `json:"Name"`
	Reported   Instant `json:"Reported,omitempty"` // time of the host's last report, which its rows come from
	Problem    string  `json:"Problem,omitempty"`  // the reason given by the host

	// Current is true if the host is online and reporting, and is unknown only because
	// its patch scan is missing, failed, inconclusive or stale.
	Current bool `json:"Current,omitempty"`

	ProblemCode ReasonCode `json:"ProblemCode,omitempty"` // use Has
}
