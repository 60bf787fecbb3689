package events

// compliance returns the events of a line about a host's compliance or association status.
func (l Line) compliance() []Event { return nil }
