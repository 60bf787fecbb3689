package entry

import (
	"fleet/node/fleet"
)

// Limits of notes and deliveries.
const (
	MaxNotes          = 500 // in one entry
	MaxConditions     = 200_000
	MaxConditionKey   = 256
	MaxConditionValue = 128

	MaxNotify        = 5  // notifications that one command names
	KeptFailures     = 20 // of one notification
	MaxDeliveryError = 300
)

// Notes adds what one voter observed to the audit trail. No operator signed it, so it
// changes nothing that decides what runs.
type Notes struct {
	Stamp int64        `msgpack:"s"`
	Voter fleet.NodeID `msgpack:"v"`
	Notes []Note       `msgpack:"n"`
}

// Note is one observation.
type Note struct {
	fleet.Activity `msgpack:"a,noinline"` // without an Action it writes no line

	// At is when it happened, and identifies the note among those of its voter. A voter
	// repeats its notes from the oldest unconfirmed one, so those up to the last accepted one
	// are skipped. A condition does not need it.
	At int64 `msgpack:"t,omitempty"`

	// Condition names something that lasts, such as an offline host. The note counts only if
	// Value differs from the stored one, so leaders can repeat it. An empty Value ends it.
	Condition string `msgpack:"c,omitempty"`
	Value     string `msgpack:"v,omitempty"`
}

// Kind is KindNotes.
func (*Notes) Kind() Kind { return KindNotes }

// Check accepts the form. Long text is no error: lines truncate it.
func (e *Notes) Check() error {
	if len(e.Notes) == 0 || len(e.Notes) > MaxNotes {
		return fleet.Errorf(fleet.Invalid, "expected 1 to %d notes, got %d", MaxNotes, len(e.Notes))
	}
	for i := range e.Notes {
		if n := &e.Notes[i]; len(n.Condition) > MaxConditionKey || len(n.Value) > MaxConditionValue || n.At < 0 || n.At > MaxStamp {
			return fleet.Errorf(fleet.Invalid, "note %d has an invalid condition or time", i)
		}
	}
	if _, err := fleet.ParseNodeID(string(e.Voter)); err != nil {
		return err
	}
	return CheckStamp(e.Stamp)
}

// Delivered records the progress of a notification.
type Delivered struct {
	Stamp    int64          `msgpack:"s"`
	Delivery fleet.Delivery `msgpack:"d"`
}

// Kind is KindDelivered.
func (*Delivered) Kind() Kind { return KindDelivered }

// Check accepts the form.
func (e *Delivered) Check() error {
	if err := CheckDelivery(&e.Delivery); err != nil {
		return err
	}
	return CheckStamp(e.Stamp)
}

// CheckDelivery checks the limits of a delivery row.
func CheckDelivery(d *fleet.Delivery) error {
	longest := len(d.Error)
	for _, f := range d.Failures {
		longest = max(longest, len(f.Error))
	}
	if len(d.Failures) > KeptFailures || longest > MaxDeliveryError {
		return fleet.Errorf(fleet.Invalid, "a delivery has more than %d failures, or an error longer than %d bytes", KeptFailures, MaxDeliveryError)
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
