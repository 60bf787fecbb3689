// Package parampolicy reads SSM's parameter policies, and computes when they are due.
//
// A parameter's policies are stored as a JSON list in its annotation fleet.PoliciesAnnotation. Release
// 0.4.0 stored them without enforcing them, and an upgrade must not delete those parameters. So only a
// policy that was stored with the status Pending counts, which that release never writes. If its gateway
// replaces the list, the status goes with it.
//
// Apply calls Expiry, so the result for a stored list must never change.
package parampolicy

import (
	"encoding/json"
	"strconv"
	"time"

	"fleet/node/fleet"
	"fleet/node/ssm"
)

// Types of policies.
const (
	Expiration             = "Expiration"
	ExpirationNotification = "ExpirationNotification"
	NoChangeNotification   = "NoChangeNotification"
)

// Pending is the status of a policy that the fleet enforces.
const Pending = "Pending"

// A Policy has the form in which SSM describes it.
type Policy struct {
	Status string `json:"PolicyStatus,omitzero"`
	Text   string `json:"PolicyText,omitzero"` // JSON, with the attributes
	Type   string `json:"PolicyType,omitzero"`
}

// A List has the policies of one parameter.
type List []Policy

// Enforced returns the enforced policies in an annotation's value. A damaged value has none.
func Enforced(annotation string) List {
	var stored List
	if annotation == "" || json.Unmarshal([]byte(annotation), &stored) != nil {
		return nil
	}

	var enforced List
	for _, p := range stored {
		if p.Status == Pending {
			enforced = append(enforced, p)
		}
	}
	return enforced
}

// Of returns the enforced policies of a parameter.
func Of(d *fleet.Definition) List { return Enforced(d.Annotation(fleet.PoliciesAnnotation)) }

// attributes returns the attributes of a policy, or none if its text is damaged.
func (p Policy) attributes() map[string]any {
	var parsed map[string]any
	if json.Unmarshal([]byte(p.Text), &parsed) != nil {
		return nil
	}
	attributes, _ := parsed["Attributes"].(map[string]any) // nil if it is not an object
	return attributes
}

// Timestamp returns the time of an Expiration policy.
func (p Policy) Timestamp() (at time.Time, valid bool) {
	text, isText := p.attributes()["Timestamp"].(string)
	if p.Type != Expiration || !isText {
		return time.Time{}, false
	}
	at, err := ssm.ParseISO(text)
	return at, err == nil
}

// PeriodAttribute returns the attribute that has the period of a notification policy, or "" for another type.
func (p Policy) PeriodAttribute() string {
	switch p.Type {
	case ExpirationNotification:
		return "Before"
	case NoChangeNotification:
		return "After"
	}
	return ""
}

// Period returns the period of a notification policy in seconds. A time.Duration could overflow.
func (p Policy) Period() (seconds int64, valid bool) {
	attributes := p.attributes()

	var digits string
	switch value := attributes[p.PeriodAttribute()].(type) {
	case string:
		digits = value
	case float64:
		digits = strconv.FormatFloat(value, 'f', -1, 64)
	}
	count, err := strconv.ParseUint(digits, 10, 32)
	if err != nil {
		return 0, false
	}

	const hour = 60 * 60
	switch attributes["Unit"] {
	case "Hours":
		return int64(count) * hour, true
	case "Days":
		return int64(count) * 24 * hour, true
	}
	return 0, false
}

// Expiry returns the earliest time of the Expiration policies.
func (l List) Expiry() (earliest time.Time, expires bool) {
	for _, p := range l {
		at, valid := p.Timestamp()
		if !valid {
			continue
		}
		if !expires || at.Before(earliest) {
			earliest = at
			expires = true
		}
	}
	return earliest, expires
}

// Expired reports whether the parameter is due for deletion.
func (l List) Expired(now time.Time) bool {
	at, expires := l.Expiry()
	return expires && !now.Before(at)
}

// NotifiesAt returns when one of the list's policies sends its notification, for a parameter that was
// last modified at a time.
func (l List) NotifiesAt(p Policy, modified time.Time) (at time.Time, notifies bool) {
	period, valid := p.Period()
	if !valid {
		return time.Time{}, false
	}

	switch p.Type {
	case NoChangeNotification:
		return time.Unix(modified.Unix()+period, 0), true
	case ExpirationNotification:
		expiry, expires := l.Expiry()
		return time.Unix(expiry.Unix()-period, 0), expires
	}
	return time.Time{}, false
}
