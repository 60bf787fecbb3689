package patchspec

import "time"

// Change is a package that an installation changed, or failed to change.
type Change struct {
	At      time.Time `json:"At"`
	Command string    `json:"Command"`
	Name    string    `json:"Name"`
	From    string    `json:"From"`
	To      string    `json:"To"`
	State   State     `json:"State"`
	Reason  string    `json:"Reason,omitempty"`
	Action  string    `json:"Action,omitempty"` // as in Step; absent means Upgrade
	Reboot  string    `json:"Reboot,omitempty"` // rebooted, deferred or no
	IDs     []string  `json:"IDs,omitempty"`
}

// Incomplete reports whether the agent has yet to record in Reboot whether it rebooted. Older agents
// set neither field.
func (c *Change) Incomplete() bool { return c.Action != "" && c.Reboot == "" }

// Result is Success or Failed.
func (c *Change) Result() string {
	if c.State == Failed {
		return "Failed"
	}
	return "Success"
}
