package fleet

// ListEventsRequest asks for past events, newest first, or follows new ones, oldest first.
type ListEventsRequest struct {
	Follow bool    `json:"Follow,omitempty"`
	Since  Instant `json:"Since,omitempty"` // without it, Follow starts now
	Until  Instant `json:"Until,omitempty"` // exclusive; not with Follow

	// An event must match Pattern or a preset in On. If neither is set, all events except audit
	// records match.
	On      []string `json:"On,omitempty"`
	Pattern string   `json:"Pattern,omitempty"`

	InstanceIds []NodeID `json:"InstanceIds,omitempty"` // only events that concern one of these
	Next        uint64   `json:"Next,omitempty"`        // position at which to resume a stream; valid on any voter
}

// ListEventsResult holds events in the order in which they were asked for.
type ListEventsResult struct {
	Events []Event `json:"Events"`
}
