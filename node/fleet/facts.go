package fleet

// QueryInventoryRequest asks what hosts say of themselves, in SQL. The query and its
// result cover only the hosts that the caller may read.
type QueryInventoryRequest struct {
	Query   string `json:"Query"`
	At      string `json:"At,omitempty"`      // a day that is over, 2026-11-30; absent: what is so now
	MaxRows int    `json:"MaxRows,omitempty"` // 1 to 100000; absent: 10000

	ListNodes bool     `json:"ListNodes,omitempty"` // fill Nodes in the result
	Exclude   []NodeID `json:"Exclude,omitempty"`   // hosts to leave out of every table

	// Only leaves all other hosts out of every table, so that a query about a few hosts
	// is fast in a large fleet. Empty means all hosts.
	Only []NodeID `json:"Only,omitempty"`

	// Rewind undoes the changes that hosts reported after this time, at most 48 hours
	// ago, back to each host's first report. Time columns are NULL, and Unknown still
	// describes the present. It cannot be combined with At.
	Rewind Instant `json:"Rewind,omitempty"`
}

// QueryInventoryResult is the rows, and how far they can be trusted to be all.
type QueryInventoryResult struct {
	Columns []string `json:"Columns"`
	Rows    [][]any  `json:"Rows"`           // of text, numbers and null
	More    bool     `json:"More,omitempty"` // there are more rows than are shown

	// Hosts is how many there are; Unknown those of which nothing fresh is known
	// that the query is about.
	Hosts   int            `json:"Hosts"`
	Unknown []UnknownFacts `json:"Unknown"`

	Nodes    []QueriedNode `json:"Nodes,omitempty"`    // every host, if ListNodes was set
	NoData   bool          `json:"NoData,omitempty"`   // At is before the start of the history
	Warnings []string      `json:"Warnings,omitempty"` // why the result may mislead
}

// QueriedNode is a host that a query covered.
type QueriedNode struct {
	InstanceId NodeID  `json:"InstanceId"`
	Name       string  `json:"Name"`
	Captured   Instant `json:"Captured,omitempty"` // of the oldest data that the query read
}

// CollectInventoryRequest has hosts look anew at what they are and have.
type CollectInventoryRequest struct {
	InstanceIds []NodeID `json:"InstanceIds"` // 1 to 100
}

// CollectInventoryResult says of each host whether it told all.
type CollectInventoryResult struct {
	Nodes []CollectedInventory `json:"Nodes"`
}

// CollectedInventory is one host that was asked to look anew.
type CollectedInventory struct {
	InstanceId NodeID `json:"InstanceId"`
	Name       string `json:"Name"`
	Problem    string `json:"Problem,omitempty"` // why it did not tell all; absent: it did
}

// UnknownFacts is a host that does not say, or has not said lately, what was asked.
type UnknownFacts struct {
	InstanceId NodeID  `json:"InstanceId"`
	Name       string  `json:"Name"`
	Reported   Instant `json:"Reported,omitempty"` // when it last did; its rows are from then
	Problem    string  `json:"Problem,omitempty"`  // what it says about it

	// Current is true if the host is online and reporting, and is unknown only because
	// its patch scan is missing, failed, inconclusive or stale.
	Current bool `json:"Current,omitempty"`
}
