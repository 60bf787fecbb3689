package runcmd

// This file maintains the codes of an Outcome. Wherever its reason says something that a program acts
// on, the outcome also has a fleet.ReasonCode.

import (
	"slices"

	"fleet/node/fleet"
)

// with returns o with further codes.
func (o Outcome) with(codes ...fleet.ReasonCode) Outcome {
	for _, code := range codes {
		if code != "" && !slices.Contains(o.ReasonCodes, code) {
			o.ReasonCodes = append(slices.Clip(o.ReasonCodes), code)
		}
	}
	return o
}

// has also works for a step that an agent of an older release has finished.
func (o Outcome) has(code fleet.ReasonCode) bool {
	return fleet.HasReason(code, o.Reason, o.ReasonCodes...)
}

// inheritedCodes returns the codes that a successful document takes from the steps that ran. The reason
// of a single step is also that of the document.
func inheritedCodes(outcomes []Outcome) (codes []fleet.ReasonCode) {
	if len(outcomes) == 1 {
		return outcomes[0].ReasonCodes
	}
	for _, o := range outcomes {
		if !o.Skipped && o.has(fleet.OtherPlatform) { // it ran a nested document
			codes = append(codes, fleet.OtherPlatform)
		}
	}
	return codes
}

// refusalCode returns the code for an error that keeps a command from running, or "".
func refusalCode(err error) fleet.ReasonCode {
	switch fleet.CauseOf(err) {
	case fleet.MissingCapability:
		return fleet.HostTooOld
	case fleet.JournalTooShort:
		return fleet.HostForgot
	}
	return ""
}

// checkCapabilities fails if a command needs a newer release.
func checkCapabilities(parameters map[string][]string) error {
	for _, need := range fleet.NeededCapabilities(parameters) {
		if !need.Known() {
			return fleet.Errorf(fleet.Invalid, "%s", need.UpgradeReason()).Because(fleet.MissingCapability)
		}
	}
	return nil
}
