package inventoryspec

import "time"

// AssociationType is the type name of Association.
const AssociationType = "Fleet:Association"

// Association is one association of a host. It has no time of the last run, so that a run
// that changes nothing sends nothing.
type Association struct {
	Name           string    `help:"name of the association"`
	Version        Number    `help:"version that the host keeps"`
	Revision       string    `help:"identifies that version with its parameter values"`
	Status         string    `help:"InSync, Corrected, Drifted, Failed or Unknown"`
	Severity       string    `help:"CRITICAL, HIGH, MEDIUM, LOW, INFORMATIONAL or UNSPECIFIED"`
	Since          time.Time `help:"when a run first had this status; empty if there is no result"`
	Reason         string    `help:"why it failed or is unknown"`
	Changes        string    `help:"what the last correction changed, or what a check found"`
	LastCorrected  time.Time `help:"when the host last corrected drift, within 7 days"`
	Corrections    Number    `help:"runs that corrected drift in the last 7 days, up to 20"`
	RecurringDrift Number    `help:"1 if there were 3 or more"`
	Parameters     string    `help:"the parameter versions that the last run read through the host's grants" trailing:"true"`
}
