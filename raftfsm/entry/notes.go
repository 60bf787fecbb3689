package entry

import (
	"fleet/node/fleet"
)

// Limits of notes and deliveries.
const (
	MaxNotes          = 500 // per entry
	MaxConditions     = 200_000
	MaxConditionKey   = 256
	MaxConditionValue = 128

	MaxNotify        = 5  // notifications per command
	KeptFailures     = 20 // failures retained per notification
	MaxDeliveryError = 300
)

// Notes adds one voter's observations to the audit trail. It is not signed by an operator, so
// it cannot affect what runs.
type Notes struct {
	Stamp int64        `msgpack:"s"`
	Voter fleet.NodeID `msgpack:"v"`
	Notes []Note       `msgpack:"n"`
}

// Note is one observation.
type Note struct {
	fleet.Activity `msgpack:"a,noinline"` // produces no audit line if Action is empty

	// At is the time of the observation, and is unique per voter. A voter resends its notes from
	// the oldest unconfirmed one, so Apply skips those up to the last that it accepted. Conditions
	// do not need At.
	At int64 `msgpack:"t,omitempty"`

	// Condition names an ongoing state, such as a host being offline. The note takes effect only
	// if Value differs from the stored value, so leaders can safely repeat it. An empty Value
	// clears the condition.
	Condition string `msgpack:"c,omitempty"`
	Value     string `msgpack:"v,omitempty"`
}

// Kind returns KindNotes.
func (*Notes) Kind() Kind { return KindNotes }

// Check validates the fields. Long text is allowed, because audit lines truncate it.
func (notes *Notes) Check() error {
	if len(notes.Notes) == 0 || len(notes.Notes) > MaxNotes {
		return fleet.Errorf(fleet.Invalid, "expected 1 to %d notes, got %d", MaxNotes, len(notes.Notes))
	}
	for i := range notes.Notes {
		n := &notes.Notes[i]
		tooLong := len(n.Condition) > MaxConditionKey || len(n.Value) > MaxConditionValue
		if tooLong || n.At < 0 || n.At > MaxStamp {
			return fleet.Errorf(fleet.Invalid, "note %d has an invalid condition or time", i)
		}
	}

	if _, err := fleet.ParseNodeID(string(notes.Voter)); err != nil {
		return err
	}
	return CheckStamp(notes.Stamp)
}

// Delivered records the progress of a notification.
type Delivered struct {
	Stamp    int64          `msgpack:"s"`
	Delivery fleet.Delivery `msgpack:"d"`
}

// Kind returns KindDelivered.
func (*Delivered) Kind() Kind { return KindDelivered }

// Check validates the fields.
func (d *Delivered) Check() error {
	if err := CheckDelivery(&d.Delivery); err != nil {
		return err
	}
	return CheckStamp(d.Stamp)
}

// CheckDelivery checks the limits of a delivery row.
func CheckDelivery(d *fleet.Delivery) error {
	longest := len(d.Error)
	for _, f := range d.Failures {
		longest = max(longest, len(f.Error))
	}
	if len(d.Failures) > KeptFailures || longest > MaxDeliveryError {
		return fleet.Errorf(fleet.Invalid, "a delivery has more than %d failures, or an error longer than %d bytes",
			KeptFailures, MaxDeliveryError)
	}
	return nil
}

func checkNotify(names []string) error {
	if names != nil && (len(names) == 0 || len(names) > MaxNotify) {
		return invalidf(validation, "Notify must name 1 to %d notifications", MaxNotify)
	}
	for _, name := range names {
		if err := checkPattern("Notify", name, windowNamePattern(), "1 to 128 letters, digits and _.-"); err != nil {
			return err
		}
	}
	return nil
}
