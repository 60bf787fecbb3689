package fleet

// ListEventsRequest asks for past events, newest first, or follows new ones, oldest first.
type ListEventsRequest struct {
	Follow bool    `json:"Follow,omitempty"`
	Since  Instant `json:"Since,omitempty"` // without it, Follow starts now
	Until  Instant `json:"Until,omitempty"` // exclusive; not with Follow

	// An event must match a preset in On, or Pattern. Without either, all but audit records do.
	On      []string `json:"On,omitempty"`
	Pattern string   `json:"Pattern,omitempty"`

	InstanceIds []NodeID `json:"InstanceIds,omitempty"` // only events that concern one of these
	Next        uint64   `json:"Next,omitempty"`        // continues a stream, on any voter
}

// ListEventsResult holds events in the order in which they were asked for.
type ListEventsResult struct {
	Events []Event `json:"Events"`
}
